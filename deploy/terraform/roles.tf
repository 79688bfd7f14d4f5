# Each group of tasks has two IAM roles. ECS uses `launch` to pull the image and pass secrets; the worker runs as `task`.

locals {
  groups  = merge({ experiment = { user = null, secrets = [] } }, { for name, tasks in { for task in local.tasks : task.group => task... } : name => tasks[0] })
  decrypt = { Effect = "Allow", Action = ["kms:Decrypt"], Resource = [aws_kms_key.this["secrets"].arn] }

  read_lake = [
    { Effect = "Allow", Action = ["s3:ListBucket", "s3:GetBucketLocation"], Resource = [local.lake_arn] },
    { Effect = "Allow", Action = ["s3:GetObject"], Resource = ["${local.lake_arn}/lake/*"] },
    { Effect = "Allow", Action = ["kms:Decrypt"], Resource = [aws_kms_key.this["lake"].arn] },
  ]

  more_rights = {
    # A delete only hides an object: no role may delete a version, or lift a lock.
    archiver = concat(local.read_lake, [
      { Effect = "Allow", Action = ["s3:PutObject", "s3:PutObjectRetention", "s3:DeleteObject"], Resource = ["${local.lake_arn}/lake/*"] },
      { Effect = "Deny", Action = ["s3:PutObject", "s3:DeleteObject"], Resource = ["${local.lake_arn}/lake/lake.json"] },
      { Effect = "Allow", Action = ["kms:GenerateDataKey"], Resource = [aws_kms_key.this["lake"].arn] },
    ])
    operator = concat(local.read_lake, [
      { Effect = "Allow", Action = ["elasticfilesystem:ClientWrite"], Resource = [aws_efs_file_system.trusted.arn] },
    ])
    experiment = concat(local.read_lake, [
      { Effect = "Allow", Action = ["s3:ListBucket"], Resource = [aws_s3_bucket.this["queries"].arn] },
      { Effect = "Allow", Action = ["s3:GetObject", "s3:PutObject"], Resource = ["${aws_s3_bucket.this["queries"].arn}/experiments/*"] },
    ])
    alerts = [
      { Effect = "Allow", Action = ["sns:Publish"], Resource = [aws_sns_topic.alarms.arn] },
      { Effect = "Allow", Action = ["kms:Decrypt", "kms:GenerateDataKey"], Resource = [aws_kms_key.this["operations"].arn] },
    ]
    admin = local.read_lake # for `quorum ops lake restore`
  }

  passed_secrets = {
    for name, group in local.groups : name => concat(
      [for variable in group.secrets : aws_secretsmanager_secret.third_party["${name}/${variable}"].arn],
      name == "admin" ? [aws_secretsmanager_secret.login["admin"].arn] : [],
    )
  }
}

resource "aws_iam_role" "task" {
  for_each           = local.groups
  name               = "${var.name}-${each.key}"
  assume_role_policy = local.trusts["ecs-tasks"]
}

resource "aws_iam_role_policy" "task" {
  for_each = local.groups
  role     = aws_iam_role.task[each.key].id
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = concat(lookup(local.more_rights, each.key, []), each.value.user == null ? [] : [
      { Effect = "Allow", Action = ["secretsmanager:GetSecretValue"], Resource = [aws_secretsmanager_secret.login[each.value.user].arn] },
      local.decrypt,
      { Effect = "Allow", Action = ["elasticfilesystem:ClientMount"], Resource = [aws_efs_file_system.trusted.arn] },
    ])
  })
}

resource "aws_iam_role" "launch" {
  for_each           = local.groups
  name               = "${var.name}-${each.key}-launch"
  assume_role_policy = local.trusts["ecs-tasks"]
}

resource "aws_iam_role_policy" "launch" {
  for_each = local.groups
  role     = aws_iam_role.launch[each.key].id
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = concat(
      [
        { Effect = "Allow", Action = ["ecr:GetAuthorizationToken"], Resource = ["*"] }, # this action has no resource
        { Effect = "Allow", Action = ["ecr:BatchGetImage", "ecr:GetDownloadUrlForLayer"], Resource = ["arn:aws:ecr:${var.region}:${local.account}:repository/${local.repository}"] },
        { Effect = "Allow", Action = ["logs:CreateLogStream", "logs:PutLogEvents"], Resource = ["${aws_cloudwatch_log_group.this["workers"].arn}:*"] },
      ],
      length(local.passed_secrets[each.key]) == 0 ? [] : [
        { Effect = "Allow", Action = ["secretsmanager:GetSecretValue"], Resource = local.passed_secrets[each.key] },
        local.decrypt,
      ],
    )
  })
}

locals {
  repository = regex("^(?:[^/]+/)?([^:@]+)", var.image)[0]
}
