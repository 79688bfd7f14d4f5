# SQL on the lake. The tables depend on the release, so `quorum ops lake setup --athena` prints their SQL.

resource "aws_glue_catalog_database" "lake" {
  name = var.name
}

resource "aws_athena_workgroup" "lake" {
  name = var.name

  configuration {
    enforce_workgroup_configuration = true
    bytes_scanned_cutoff_per_query  = 100 * 1024 * 1024 * 1024

    result_configuration {
      output_location = "s3://${aws_s3_bucket.this["queries"].bucket}/"

      encryption_configuration {
        encryption_option = "SSE_KMS"
        kms_key_arn       = aws_kms_key.this["lake"].arn
      }
    }
  }
}

resource "aws_iam_policy" "analyst" {
  name        = "${var.name}-analyst"
  description = "Read the lake, and query it with Athena"
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = concat(local.read_lake, [
      {
        Effect   = "Allow"
        Action   = [for each in ["StartQueryExecution", "StopQueryExecution", "GetQueryExecution", "GetQueryResults", "GetWorkGroup"] : "athena:${each}"]
        Resource = [aws_athena_workgroup.lake.arn]
      },
      {
        Effect   = "Allow"
        Action   = ["glue:GetDatabase", "glue:GetTable", "glue:GetTables", "glue:GetPartitions"]
        Resource = [for each in ["catalog", "database/${var.name}", "table/${var.name}/*"] : "arn:aws:glue:${var.region}:${local.account}:${each}"]
      },
      {
        Effect   = "Allow"
        Action   = ["s3:GetBucketLocation", "s3:ListBucket", "s3:GetObject", "s3:PutObject", "s3:AbortMultipartUpload"]
        Resource = [aws_s3_bucket.this["queries"].arn, "${aws_s3_bucket.this["queries"].arn}/*"]
      },
      { Effect = "Allow", Action = ["kms:GenerateDataKey"], Resource = [aws_kms_key.this["lake"].arn] },
    ])
  })
}
