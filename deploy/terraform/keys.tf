# One key per kind of data, so that the right to read the lake does not decrypt a venue's key.

locals {
  # IAM policies decide who in this account may use a key.
  by_iam = {
    Effect    = "Allow"
    Action    = "kms:*"
    Resource  = "*"
    Principal = { AWS = "arn:aws:iam::${local.account}:root" }
  }
  key_services = {
    lake    = []
    secrets = []
    operations = [
      {
        Effect    = "Allow"
        Action    = ["kms:Encrypt", "kms:Decrypt", "kms:ReEncrypt*", "kms:GenerateDataKey*", "kms:DescribeKey"]
        Resource  = "*"
        Principal = { Service = ["logs.${var.region}.amazonaws.com"] }
        Condition = { ArnLike = { "kms:EncryptionContext:aws:logs:arn" = "arn:aws:logs:${var.region}:${local.account}:*" } }
      },
      {
        Effect    = "Allow"
        Action    = ["kms:Decrypt", "kms:GenerateDataKey*", "kms:DescribeKey"]
        Resource  = "*"
        Principal = { Service = [for each in ["budgets", "cloudtrail", "cloudwatch", "delivery.logs", "events"] : "${each}.amazonaws.com"] }
        # EventBridge names no source account when it publishes to an encrypted topic.
        Condition = { StringEqualsIfExists = { "aws:SourceAccount" = local.account } }
      },
    ]
  }
}

resource "aws_kms_key" "this" {
  for_each                = toset(keys(local.key_services))
  description             = "${var.name}: ${each.key}"
  enable_key_rotation     = true
  deletion_window_in_days = 30
  policy                  = jsonencode({ Version = "2012-10-17", Statement = concat([local.by_iam], local.key_services[each.key]) })

  lifecycle {
    prevent_destroy = true # without its key, a locked object is as good as deleted
  }
}

resource "aws_kms_alias" "this" {
  for_each      = aws_kms_key.this
  name          = "alias/${var.name}-${each.key}"
  target_key_id = each.value.key_id
}
