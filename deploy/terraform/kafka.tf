# Three brokers with SASL/SCRAM over TLS, so that `quorum ops acl` can set and verify each role's rights.

resource "aws_msk_configuration" "this" {
  name = var.name
  # `quorum ops acl --apply` creates the topics, each with its own retention.
  server_properties = <<-EOT
    auto.create.topics.enable=false
    default.replication.factor=3
    min.insync.replicas=2
    unclean.leader.election.enable=false
  EOT
}

resource "aws_msk_cluster" "this" {
  cluster_name           = var.name
  kafka_version          = var.kafka_version
  number_of_broker_nodes = 3

  broker_node_group_info {
    instance_type   = local.size.broker
    client_subnets  = aws_subnet.private[*].id
    security_groups = [aws_security_group.kafka.id]

    storage_info {
      ebs_storage_info {
        volume_size = local.size.broker_gb
      }
    }
  }

  configuration_info {
    arn      = aws_msk_configuration.this.arn
    revision = aws_msk_configuration.this.latest_revision
  }

  client_authentication {
    unauthenticated = false

    sasl {
      scram = true
    }
  }

  encryption_info {
    encryption_at_rest_kms_key_arn = aws_kms_key.this["lake"].arn

    encryption_in_transit {
      client_broker = "TLS"
      in_cluster    = true
    }
  }

  logging_info {
    broker_logs {
      cloudwatch_logs {
        enabled   = true
        log_group = aws_cloudwatch_log_group.this["kafka"].name
      }
    }
  }

  lifecycle {
    prevent_destroy = true # `orders` and `fills` are an executor's only memory
    ignore_changes  = [broker_node_group_info[0].storage_info]
  }
}

# Journals are kept forever, so the disks must grow.
resource "aws_appautoscaling_target" "disks" {
  service_namespace  = "kafka"
  scalable_dimension = "kafka:broker-storage:VolumeSize"
  resource_id        = aws_msk_cluster.this.arn
  min_capacity       = 1
  max_capacity       = 4 * local.size.broker_gb
}

resource "aws_appautoscaling_policy" "disks" {
  name               = "${var.name}-disks"
  policy_type        = "TargetTrackingScaling"
  service_namespace  = aws_appautoscaling_target.disks.service_namespace
  scalable_dimension = aws_appautoscaling_target.disks.scalable_dimension
  resource_id        = aws_appautoscaling_target.disks.resource_id

  target_tracking_scaling_policy_configuration {
    target_value     = 60
    disable_scale_in = true

    predefined_metric_specification {
      predefined_metric_type = "KafkaBrokerStorageUtilization"
    }
  }
}
