# Logs, the audit trail, and alarms about the infrastructure. Alerts about books come from Quorum itself.

resource "aws_cloudwatch_log_group" "this" {
  for_each          = toset(["workers", "kafka", "rotate"])
  name              = "/${var.name}/${each.key}"
  retention_in_days = 365
  kms_key_id        = aws_kms_key.this["operations"].arn
}

resource "aws_cloudtrail" "this" {
  #checkov:skip=CKV_AWS_252:A message for every log file would drown the alarms.
  #checkov:skip=CKV2_AWS_10:The bucket keeps the trail for seven years; a copy in CloudWatch would be billed again.
  name                       = var.name
  s3_bucket_name             = aws_s3_bucket.this["audit"].id
  s3_key_prefix              = "trail"
  kms_key_id                 = aws_kms_key.this["operations"].arn
  is_multi_region_trail      = true
  enable_log_file_validation = true
  depends_on                 = [aws_s3_bucket_policy.this]

  event_selector {
    read_write_type = "All" # includes every read of a secret
  }

  event_selector {
    read_write_type           = "WriteOnly"
    include_management_events = false

    data_resource {
      type   = "AWS::S3::Object"
      values = ["${local.lake_arn}/"]
    }
  }
}

resource "aws_sns_topic" "alarms" {
  name              = "${var.name}-alarms"
  kms_master_key_id = aws_kms_key.this["operations"].arn
}

resource "aws_sns_topic_policy" "alarms" {
  arn = aws_sns_topic.alarms.arn
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [for service in ["budgets", "cloudwatch", "events"] : {
      Sid       = service
      Effect    = "Allow"
      Action    = "sns:Publish"
      Resource  = aws_sns_topic.alarms.arn
      Principal = { Service = "${service}.amazonaws.com" }
      Condition = { StringEqualsIfExists = { "aws:SourceAccount" = local.account } }
    }]
  })
}

resource "aws_sns_topic_subscription" "email" {
  topic_arn = aws_sns_topic.alarms.arn
  protocol  = "email"
  endpoint  = var.email
}

resource "aws_budgets_budget" "monthly" {
  name         = var.name
  budget_type  = "COST"
  time_unit    = "MONTHLY"
  limit_amount = var.monthly_budget_usd
  limit_unit   = "USD"
  depends_on   = [aws_sns_topic_policy.alarms]

  notification {
    notification_type         = "ACTUAL"
    comparison_operator       = "GREATER_THAN"
    threshold                 = 80
    threshold_type            = "PERCENTAGE"
    subscriber_sns_topic_arns = [aws_sns_topic.alarms.arn]
  }
}

# A service reports CPU use only while it has a task. This also covers the worker that would send Quorum's own alerts.
resource "aws_cloudwatch_metric_alarm" "worker_down" {
  for_each            = { for name, service in local.services : name => service if var.running }
  alarm_name          = "${var.name}-${each.key}-down"
  alarm_description   = "The worker ${each.key} has not run for five minutes."
  namespace           = "AWS/ECS"
  metric_name         = "CPUUtilization"
  dimensions          = { ClusterName = var.name, ServiceName = each.key }
  statistic           = "SampleCount"
  period              = 60
  evaluation_periods  = 5
  comparison_operator = "LessThanThreshold"
  threshold           = 1
  treat_missing_data  = "breaching"
  alarm_actions       = [aws_sns_topic.alarms.arn]
}

# A worker that keeps crashing does report CPU use.
resource "aws_cloudwatch_event_rule" "worker_failed" {
  name = "${var.name}-worker-failed"
  event_pattern = jsonencode({
    source      = ["aws.ecs"]
    detail-type = ["ECS Task State Change"]
    detail = {
      clusterArn = [aws_ecs_cluster.this.arn]
      group      = [{ prefix = "service:" }]
      lastStatus = ["STOPPED"]
      "$or" = [
        { stopCode = ["EssentialContainerExited", "TaskFailedToStart"] },
        { stoppedReason = [{ prefix = "Task failed" }] },
      ]
    }
  })
}

resource "aws_cloudwatch_event_target" "worker_failed" {
  rule = aws_cloudwatch_event_rule.worker_failed.name
  arn  = aws_sns_topic.alarms.arn

  input_transformer {
    input_paths    = { worker = "$.detail.group", reason = "$.detail.stoppedReason" }
    input_template = "\"<worker> has stopped: <reason>\""
  }
}

resource "aws_cloudwatch_metric_alarm" "disk" {
  count               = 3
  alarm_name          = "${var.name}-broker-${count.index + 1}-disk"
  alarm_description   = "A broker's disk is 80 % full. It grows only to four times its first size."
  namespace           = "AWS/Kafka"
  metric_name         = "KafkaDataLogsDiskUsed"
  dimensions          = { "Cluster Name" = var.name, "Broker ID" = count.index + 1 }
  statistic           = "Maximum"
  period              = 300
  evaluation_periods  = 1
  comparison_operator = "GreaterThanThreshold"
  threshold           = 80
  alarm_actions       = [aws_sns_topic.alarms.arn]
}

resource "aws_cloudwatch_metric_alarm" "rotation" {
  alarm_name          = "${var.name}-rotation"
  alarm_description   = "A Kafka password could not be rotated. The workers keep the old one."
  namespace           = "AWS/Lambda"
  metric_name         = "Errors"
  dimensions          = { FunctionName = aws_lambda_function.rotate.function_name }
  statistic           = "Sum"
  period              = 900
  evaluation_periods  = 1
  comparison_operator = "GreaterThanThreshold"
  threshold           = 0
  treat_missing_data  = "notBreaching"
  alarm_actions       = [aws_sns_topic.alarms.arn]
}
