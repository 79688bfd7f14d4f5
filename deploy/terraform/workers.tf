# One ECS service per worker, each with one task and a fixed name. A deployment stops the old task before it starts the
# new one: two workers of one name, or two executors of one account, would keep replacing each other.

locals {
  size        = jsondecode(file("${path.module}/sizes.json"))[var.size]
  brokers     = aws_msk_cluster.this.bootstrap_brokers_sasl_scram
  health_port = 9100
  files       = { for name in fileset(var.books_folder, "*.{yaml,py,txt,md}") : name => base64gzip(file("${var.books_folder}/${name}")) }

  # `user` is the Kafka login. Tasks of one `group` share their IAM roles and their secrets.
  services = merge(
    {
      for pair in setproduct(["sequencer", "desk", "strategy", "gateway", "executor"], range(1, local.size.workers_per_role + 1)) :
      join("-", pair) => {
        group   = pair[0]
        user    = pair[0]
        command = [pair[0]]
        secrets = concat([for name in var.model_secrets : name if pair[0] == "gateway"], [for name in var.strategy_secrets : name if pair[0] == "strategy"])
      }
    },
    { archiver = { group = "archiver", user = "archiver", command = ["archiver", "--lake", local.lake], secrets = [] } },
    {
      for file in fileset(var.books_folder, "alerts.yaml") :
      "alerts" => { group = "alerts", user = "alerts", command = ["alerts", "/books/${file}"], secrets = var.alert_secrets }
    },
    { for role in var.processors : role => { group = role, user = role, command = [role], secrets = [] } },
    {
      for name, feed in var.feeds : "feed-${name}" => {
        group   = "feed-${name}"
        user    = feed.user
        command = ["feed", name, "--feeds", "/books/feeds.yaml"]
        secrets = feed.secrets
      }
    },
    {
      for each in var.real_accounts : "real-${each.book}-${each.venue}" => {
        group   = "real-${each.book}-${each.venue}"
        user    = "venue"
        command = concat(["executor", "/books/${each.book}.yaml", "--venue", each.venue, "--confirm", each.book], each.key_cannot_withdraw ? ["--key-cannot-withdraw"] : [])
        secrets = each.secrets
      }
    },
  )

  # Roles without a worker here get no Kafka user, and so no rights.
  kafka_roles = ["sequencer", "desk", "strategy", "gateway", "executor", "archiver", "alerts", "bars", "sentiment", "prices", "texts", "venue", "external", "operator", "viewer"]
  in_use      = concat(["operator"], [for service in local.services : service.user])
  acl_users = flatten([
    for role in local.kafka_roles :
    contains(local.in_use, role) ? ["--user", "${role}=${role}-a", "--user", "${role}=${role}-b"] : ["--user", "${role}="]
  ])

  tasks = merge(
    {
      for name, service in local.services : name => merge(service, {
        command = concat(["ops", "worker"], service.command, ["--worker", name, "--metrics-host", "0.0.0.0", "--metrics-port", tostring(local.health_port)])
      })
    },
    {
      operator = { group = "operator", user = "operator", command = ["status", "--once"], secrets = [] }
      admin    = { group = "admin", user = "admin", command = concat(["ops", "acl", "--apply", "--yes"], local.acl_users), secrets = [] }
    },
  )

  logs = {
    logDriver = "awslogs"
    options = {
      awslogs-group         = aws_cloudwatch_log_group.this["workers"].name
      awslogs-region        = var.region
      awslogs-stream-prefix = "quorum"
      mode                  = "non-blocking" # an outage of CloudWatch must not stall a desk
    }
  }

  # Fargate's volumes start empty and belong to root.
  prepare = <<-EOT
    import base64, gzip, json, os, pathlib
    os.chmod("/tmp", 0o1777)
    for name, text in json.loads(os.environ["FILES"]).items():
        pathlib.Path("/books", name).write_bytes(gzip.decompress(base64.b64decode(text)))
  EOT

  preparing = {
    name                   = "prepare"
    image                  = var.image
    essential              = false
    user                   = "0"
    readonlyRootFilesystem = true
    entryPoint             = ["python", "-c", local.prepare]
    mountPoints            = [for name in ["tmp", "books"] : { sourceVolume = name, containerPath = "/${name}" }]
    linuxParameters        = { capabilities = { drop = ["ALL"] } }
    logConfiguration       = local.logs
  }
  quorum = {
    name                   = "quorum"
    image                  = var.image
    essential              = true
    user                   = "10001"
    readonlyRootFilesystem = true
    dependsOn              = [{ containerName = "prepare", condition = "SUCCESS" }]
    linuxParameters        = { initProcessEnabled = true, capabilities = { drop = ["ALL"] } }
    logConfiguration       = local.logs
  }
}

resource "aws_ecs_cluster" "this" {
  #checkov:skip=CKV_AWS_65:Workers export their own metrics, and Container Insights is billed per metric and task.
  name = var.name
}

resource "aws_ecs_task_definition" "this" {
  for_each                 = local.tasks
  family                   = "${var.name}-${each.key}"
  requires_compatibilities = ["FARGATE"]
  network_mode             = "awsvpc"
  cpu                      = local.size.cpu
  memory                   = local.size.memory
  task_role_arn            = aws_iam_role.task[each.value.group].arn
  execution_role_arn       = aws_iam_role.launch[each.value.group].arn

  container_definitions = jsonencode([
    merge(local.preparing, { environment = [{ name = "FILES", value = jsonencode(local.needs_files[each.key] ? local.files : {}) }] }),
    merge(local.quorum, {
      command     = each.value.command
      stopTimeout = 60 # a worker saves its books' state on SIGTERM, and gives each part 20 s
      environment = [for name, value in {
        QUORUM_KAFKA_BOOTSTRAP       = local.brokers
        QUORUM_KAFKA_SECURITY        = "sasl_ssl"
        QUORUM_KAFKA_PASSWORD_SECRET = aws_secretsmanager_secret.login[each.value.user].arn
        QUORUM_TRUST_DIR             = "/trusted"
        AWS_DEFAULT_REGION           = var.region
      } : { name = name, value = value }]
      secrets = [
        for name in each.value.secrets :
        { name = name, valueFrom = aws_secretsmanager_secret.third_party["${each.value.group}/${name}"].arn }
      ]
      mountPoints = [
        { sourceVolume = "tmp", containerPath = "/tmp", readOnly = false },
        { sourceVolume = "books", containerPath = "/books", readOnly = true },
        { sourceVolume = "trusted", containerPath = "/trusted", readOnly = each.key != "operator" },
      ]
      # Never /readyz: a desk that reads a long journal is not ready, and a restart would make it start over.
      healthCheck = contains(keys(local.services), each.key) ? {
        command     = ["CMD", "python", "-c", "from urllib.request import urlopen; urlopen('http://127.0.0.1:${local.health_port}/healthz', timeout=8)"]
        interval    = 30
        timeout     = 15
        retries     = 3
        startPeriod = 180
      } : null
    }),
  ])

  volume {
    name = "tmp"
  }

  volume {
    name = "books"
  }

  volume {
    name = "trusted"

    efs_volume_configuration {
      file_system_id     = aws_efs_file_system.trusted.id
      transit_encryption = "ENABLED"

      authorization_config {
        access_point_id = aws_efs_access_point.trusted.id
        iam             = "ENABLED"
      }
    }
  }

  lifecycle {
    precondition {
      condition     = length(jsonencode(local.files)) < 48000
      error_message = "The files in books_folder exceed the 64 KiB of a task definition; add large ones to your image."
    }
  }
}

locals {
  # The other roles read the books from Kafka, so an edit does not restart them.
  needs_files = { for name, task in local.tasks : name => contains(["operator", "alerts", "venue", "prices", "texts"], task.user) }
}

resource "aws_ecs_service" "this" {
  for_each                           = local.services
  name                               = each.key
  cluster                            = aws_ecs_cluster.this.id
  task_definition                    = aws_ecs_task_definition.this[each.key].arn
  launch_type                        = "FARGATE"
  desired_count                      = var.running ? 1 : 0
  deployment_minimum_healthy_percent = 0
  deployment_maximum_percent         = 100
  availability_zone_rebalancing      = "DISABLED"
  depends_on                         = [aws_efs_mount_target.trusted, aws_s3_object.lake_policy, aws_iam_role_policy.task, aws_iam_role_policy.launch]

  network_configuration {
    subnets          = aws_subnet.private[*].id
    security_groups  = [aws_security_group.clients.id]
    assign_public_ip = false
  }
}

# Digests of the Python files that workers may run. They outlive the tasks: a desk needs a book's old files to reach the
# new ones. Only the operator's task writes here, with `quorum books apply`.
resource "aws_efs_file_system" "trusted" {
  #checkov:skip=CKV2_AWS_18:aws_efs_backup_policy turns the backups on.
  encrypted  = true
  kms_key_id = aws_kms_key.this["operations"].arn
  tags       = { Name = "${var.name}-trusted" }
}

resource "aws_efs_backup_policy" "trusted" {
  file_system_id = aws_efs_file_system.trusted.id

  backup_policy {
    status = "ENABLED"
  }
}

# Without any policy, EFS lets every client in the network write.
resource "aws_efs_file_system_policy" "trusted" {
  file_system_id = aws_efs_file_system.trusted.id
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect    = "Deny"
      Action    = "elasticfilesystem:Client*"
      Resource  = aws_efs_file_system.trusted.arn
      Principal = { AWS = "*" }
      Condition = { Bool = { "aws:SecureTransport" = "false" } }
    }]
  })
}

resource "aws_efs_mount_target" "trusted" {
  count           = 3
  file_system_id  = aws_efs_file_system.trusted.id
  subnet_id       = aws_subnet.private[count.index].id
  security_groups = [aws_security_group.trusted.id]
}

resource "aws_efs_access_point" "trusted" {
  file_system_id = aws_efs_file_system.trusted.id

  posix_user {
    uid = 10001
    gid = 10001
  }

  root_directory {
    path = "/trusted"

    creation_info {
      owner_uid   = 10001
      owner_gid   = 10001
      permissions = "700"
    }
  }
}

# Runs once: gives the brokers and the administrator their rights, which closes the cluster to everyone without an ACL.
resource "aws_ecs_task_definition" "close_cluster" {
  family                   = "${var.name}-close-cluster"
  requires_compatibilities = ["FARGATE"]
  network_mode             = "awsvpc"
  cpu                      = 512
  memory                   = 1024
  execution_role_arn       = aws_iam_role.launch["admin"].arn

  #checkov:skip=CKV_AWS_336:kafka-acls.sh reads its login from a file, and the task ends after one command.
  container_definitions = jsonencode([{
    name             = "kafka"
    image            = "apache/kafka:4.4.0@sha256:833b867a9585a141da455dc2b57431c65cbccb27f11c91f694444cca9f777e0f"
    essential        = true
    entryPoint       = ["bash", "-c", file("${path.module}/close-cluster.sh")]
    environment      = [{ name = "BROKERS", value = local.brokers }]
    secrets          = [for part in ["username", "password"] : { name = upper(part), valueFrom = "${aws_secretsmanager_secret.login["admin"].arn}:${part}::" }]
    logConfiguration = local.logs
  }])
}
