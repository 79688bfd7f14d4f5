# Each role has two Kafka users, ROLE-a and ROLE-b, and a secret that names the one in use. rotation/rotate.py changes
# the password of the other one and then switches, so that no running worker ever holds an invalid password.

locals {
  logins      = toset([for task in local.tasks : task.user])
  kafka_users = { for pair in setproduct(local.logins, ["a", "b"]) : join("-", pair) => pair[0] }
  # Keys of venues, models and feeds, as GROUP/VARIABLE.
  third_party = toset(flatten([for task in local.tasks : [for name in task.secrets : "${task.group}/${name}"]]))
}

ephemeral "random_password" "unused" {
  for_each = local.kafka_users
  length   = 48
  special  = false
}

resource "aws_secretsmanager_secret" "kafka_user" {
  #checkov:skip=CKV2_AWS_57:The rotation of the role's login changes this password.
  for_each   = local.kafka_users
  name       = "AmazonMSK_${var.name}_${each.key}"
  kms_key_id = aws_kms_key.this["secrets"].arn
}

resource "aws_secretsmanager_secret_version" "kafka_user" {
  for_each                 = local.kafka_users
  secret_id                = aws_secretsmanager_secret.kafka_user[each.key].id
  secret_string_wo         = jsonencode({ username = each.key, password = ephemeral.random_password.unused[each.key].result })
  secret_string_wo_version = 1
}

resource "aws_msk_scram_secret_association" "this" {
  cluster_arn     = aws_msk_cluster.this.arn
  secret_arn_list = [for secret in aws_secretsmanager_secret.kafka_user : secret.arn]
  depends_on      = [aws_secretsmanager_secret_version.kafka_user]
}

# Empty until its first rotation, which starts at once.
resource "aws_secretsmanager_secret" "login" {
  for_each   = local.logins
  name       = "${var.name}/kafka/${each.key}"
  kms_key_id = aws_kms_key.this["secrets"].arn
}

resource "aws_secretsmanager_secret_rotation" "login" {
  for_each            = local.logins
  secret_id           = aws_secretsmanager_secret.login[each.key].id
  rotation_lambda_arn = aws_lambda_function.rotate.arn
  depends_on          = [aws_lambda_permission.rotate, aws_msk_scram_secret_association.this, aws_route.outbound]

  rotation_rules {
    schedule_expression = var.rotation_schedule
  }
}

resource "aws_secretsmanager_secret" "third_party" {
  #checkov:skip=CKV2_AWS_57:Only a person can create a new key at a venue or a model provider.
  for_each   = local.third_party
  name       = "${var.name}/${each.key}"
  kms_key_id = aws_kms_key.this["secrets"].arn
}

data "archive_file" "rotate" {
  type        = "zip"
  source_file = "${path.module}/rotation/rotate.py"
  output_path = "${path.root}/.terraform/rotate.zip"
}

resource "aws_lambda_function" "rotate" {
  #checkov:skip=CKV_AWS_50:It makes a handful of calls a month, and logs each failure.
  #checkov:skip=CKV_AWS_115:Only Secrets Manager may call it, once per role.
  #checkov:skip=CKV_AWS_116:Secrets Manager retries a failed step, and an alarm reports the error.
  #checkov:skip=CKV_AWS_173:Its environment holds names and addresses, no secrets.
  #checkov:skip=CKV_AWS_272:Terraform uploads this one file from the repository.
  function_name    = "${var.name}-rotate"
  role             = aws_iam_role.rotate.arn
  runtime          = "python3.14"
  handler          = "rotate.handle"
  filename         = data.archive_file.rotate.output_path
  source_code_hash = data.archive_file.rotate.output_base64sha256
  timeout          = 900
  depends_on       = [aws_iam_role_policy.rotate]

  environment {
    variables = {
      NAME     = var.name
      BROKERS  = local.brokers
      SERVICES = jsonencode({ for login in local.logins : login => [for name, task in local.services : name if task.user == login] })
    }
  }

  logging_config {
    log_format = "Text"
    log_group  = aws_cloudwatch_log_group.this["rotate"].name
  }

  vpc_config {
    subnet_ids         = aws_subnet.private[*].id
    security_group_ids = [aws_security_group.clients.id]
  }
}

resource "aws_lambda_permission" "rotate" {
  function_name  = aws_lambda_function.rotate.function_name
  action         = "lambda:InvokeFunction"
  principal      = "secretsmanager.amazonaws.com"
  source_account = local.account
}

resource "aws_iam_role" "rotate" {
  name               = "${var.name}-rotate"
  assume_role_policy = local.trusts["lambda"]
}

resource "aws_iam_role_policy_attachment" "rotate" {
  role       = aws_iam_role.rotate.name
  policy_arn = "arn:aws:iam::aws:policy/service-role/AWSLambdaVPCAccessExecutionRole"
}

resource "aws_iam_role_policy" "rotate" {
  role       = aws_iam_role.rotate.id
  depends_on = [aws_iam_role_policy_attachment.rotate]
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [
      {
        Effect   = "Allow"
        Action   = [for each in ["DescribeSecret", "GetSecretValue", "PutSecretValue", "UpdateSecretVersionStage"] : "secretsmanager:${each}"]
        Resource = [for secret in merge(aws_secretsmanager_secret.login, aws_secretsmanager_secret.kafka_user) : secret.arn]
      },
      { Effect = "Allow", Action = ["kms:Decrypt", "kms:GenerateDataKey"], Resource = [aws_kms_key.this["secrets"].arn] },
      { Effect = "Allow", Action = ["ecs:UpdateService"], Resource = ["arn:aws:ecs:${var.region}:${local.account}:service/${var.name}/*"] },
    ]
  })
}
