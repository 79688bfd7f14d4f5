# Three buckets: the lake, the results of Athena's queries and of experiments, and the audit logs of AWS.

locals {
  buckets = {
    lake    = { key = "lake", expires_days = null }
    queries = { key = "lake", expires_days = 30 }
    audit   = { key = "operations", expires_days = local.seven_years_days }
  }
  seven_years_days = 2557
  lake_arn         = aws_s3_bucket.this["lake"].arn
  lake             = "s3://${aws_s3_bucket.this["lake"].bucket}/lake"
  experiments      = "s3://${aws_s3_bucket.this["queries"].bucket}/experiments"
  audit_arn        = aws_s3_bucket.this["audit"].arn

  log_writers = [
    for service, prefix in { cloudtrail = "trail", "delivery.logs" = "flows" } : {
      Effect                            = "Allow"
      Action                            = ["s3:GetBucketAcl", "s3:PutObject"]
      Resource                          = [local.audit_arn, "${local.audit_arn}/${prefix}/AWSLogs/${local.account}/*"]
      Principal                         = { Service = "${service}.amazonaws.com" }
      Condition                         = { ArnLike = { "aws:SourceArn" = "arn:aws:*:${var.region}:${local.account}:*" } }
    }
  ]
}

resource "aws_s3_bucket" "this" {
  #checkov:skip=CKV_AWS_18:CloudTrail records every write to the lake; access logs would need a bucket without KMS.
  #checkov:skip=CKV_AWS_144:A copy in another region doubles the cost; docs/kafka.md lists it as not covered.
  #checkov:skip=CKV2_AWS_62:Nothing consumes events of these buckets.
  for_each            = local.buckets
  bucket              = "${var.name}-${each.key}-${local.account}-${var.region}"
  object_lock_enabled = each.key == "lake"

  lifecycle {
    prevent_destroy = true
  }
}

resource "aws_s3_bucket_public_access_block" "this" {
  for_each                = local.buckets
  bucket                  = aws_s3_bucket.this[each.key].id
  block_public_acls       = true
  block_public_policy     = true
  ignore_public_acls      = true
  restrict_public_buckets = true
}

resource "aws_s3_bucket_versioning" "this" {
  for_each = local.buckets
  bucket   = aws_s3_bucket.this[each.key].id

  versioning_configuration {
    status = "Enabled"
  }
}

resource "aws_s3_bucket_server_side_encryption_configuration" "this" {
  for_each = local.buckets
  bucket   = aws_s3_bucket.this[each.key].id

  rule {
    bucket_key_enabled = true

    apply_server_side_encryption_by_default {
      sse_algorithm     = "aws:kms"
      kms_master_key_id = aws_kms_key.this[each.value.key].arn
    }
  }
}

resource "aws_s3_bucket_lifecycle_configuration" "this" {
  for_each   = local.buckets
  bucket     = aws_s3_bucket.this[each.key].id
  depends_on = [aws_s3_bucket_versioning.this]

  rule {
    id     = "age"
    status = "Enabled"

    filter {}

    abort_incomplete_multipart_upload {
      days_after_initiation = 7
    }

    dynamic "transition" {
      for_each = each.key == "queries" ? [] : [30]

      content {
        days          = transition.value
        storage_class = "INTELLIGENT_TIERING"
      }
    }

    expiration {
      days                         = each.value.expires_days
      expired_object_delete_marker = each.value.expires_days == null ? true : null
    }

    # Old chain heads and compacted files. S3 keeps a locked version until its lock ends.
    noncurrent_version_expiration {
      noncurrent_days = 30
    }
  }
}

resource "aws_s3_bucket_policy" "this" {
  for_each   = local.buckets
  bucket     = aws_s3_bucket.this[each.key].id
  depends_on = [aws_s3_bucket_public_access_block.this]
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = concat([for writer in local.log_writers : writer if each.key == "audit"], [{
      Effect    = "Deny"
      Action    = "s3:*"
      Resource  = [aws_s3_bucket.this[each.key].arn, "${aws_s3_bucket.this[each.key].arn}/*"]
      Principal = "*"
      Condition = { Bool = { "aws:SecureTransport" = "false" } }
    }])
  })
}

# What `quorum ops lake setup` would write. The archiver locks each object by its topic; a default retention on the bucket
# would also keep ticks and every old chain head for seven years.
resource "aws_s3_object" "lake_policy" {
  bucket                 = aws_s3_bucket.this["lake"].id
  key                    = "lake/lake.json"
  server_side_encryption = "aws:kms"
  kms_key_id             = aws_kms_key.this["lake"].arn
  content                = jsonencode({ encryption = "aws:kms", kms_key = aws_kms_key.this["lake"].arn, lock = var.lock_mode })
}
