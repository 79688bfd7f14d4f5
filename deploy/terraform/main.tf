# Quorum on AWS: workers on Fargate, Kafka on MSK, the lake on S3. docs/kafka.md explains how to apply it.

terraform {
  required_version = ">= 1.11" # write-only arguments keep passwords out of the state

  required_providers {
    archive = { source = "hashicorp/archive", version = "~> 2.7" }
    aws     = { source = "hashicorp/aws", version = "~> 6.46" }
    random  = { source = "hashicorp/random", version = "~> 3.9" }
  }
}

provider "aws" {
  region = var.region

  default_tags {
    tags = { Application = var.name }
  }
}

data "aws_caller_identity" "this" {}

locals {
  account = data.aws_caller_identity.this.account_id

  trusts = {
    for service in ["ecs-tasks", "lambda"] : service => jsonencode({
      Version = "2012-10-17"
      Statement = [{
        Effect    = "Allow"
        Action    = "sts:AssumeRole"
        Principal = { Service = "${service}.amazonaws.com" }
        Condition = { StringEqualsIfExists = { "aws:SourceAccount" = local.account } }
      }]
    })
  }
}
