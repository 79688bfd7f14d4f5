# Plans against a mock of AWS. tests/infra also applies the module to moto.

mock_provider "aws" {
  override_during = plan

  mock_data "aws_caller_identity" {
    defaults = { account_id = "123456789012" }
  }
  mock_resource "aws_kms_key" {
    defaults = { arn = "arn:aws:kms:eu-west-1:123456789012:key/00000000-0000-0000-0000-000000000000" }
  }
  mock_resource "aws_iam_role" {
    defaults = { arn = "arn:aws:iam::123456789012:role/mock" }
  }
  mock_resource "aws_s3_bucket" {
    defaults = { arn = "arn:aws:s3:::mock" }
  }
  mock_resource "aws_sns_topic" {
    defaults = { arn = "arn:aws:sns:eu-west-1:123456789012:mock" }
  }
  mock_resource "aws_msk_configuration" {
    defaults = { arn = "arn:aws:kafka:eu-west-1:123456789012:configuration/mock/1", latest_revision = 1 }
  }
  mock_resource "aws_msk_cluster" {
    defaults = { arn = "arn:aws:kafka:eu-west-1:123456789012:cluster/mock/1" }
  }
  mock_resource "aws_secretsmanager_secret" {
    defaults = { arn = "arn:aws:secretsmanager:eu-west-1:123456789012:secret:mock" }
  }
  mock_resource "aws_lambda_function" {
    defaults = { arn = "arn:aws:lambda:eu-west-1:123456789012:function:mock" }
  }
}

run "everything" {
  command = plan

  assert {
    condition     = alltrue([for service in aws_ecs_service.this : service.launch_type == "FARGATE"])
    error_message = "A worker could run on Spot capacity."
  }
  assert {
    condition = alltrue([
      for service in aws_ecs_service.this : service.desired_count == 1 && service.deployment_maximum_percent == 100
    ])
    error_message = "A worker could run twice during a deployment."
  }
  assert {
    condition     = !anytrue([for service in aws_ecs_service.this : service.network_configuration[0].assign_public_ip])
    error_message = "A worker has a public address."
  }
  assert {
    condition = (
      tonumber(aws_budgets_budget.monthly.limit_amount) == 500
      && one(aws_budgets_budget.monthly.notification).threshold == 80
    )
    error_message = "The budget's alarm is not at 80 % of $500."
  }
  assert {
    condition = (
      aws_msk_cluster.this.client_authentication[0].sasl[0].scram
      && !aws_msk_cluster.this.client_authentication[0].unauthenticated
    )
    error_message = "Kafka does not require the login that Quorum's clients support."
  }
  assert {
    condition     = toset(keys(aws_secretsmanager_secret_rotation.login)) == toset(keys(aws_secretsmanager_secret.login))
    error_message = "A Kafka login is not rotated."
  }
}

run "large_and_stopped" {
  command = plan

  variables {
    size    = "large"
    running = false
  }

  assert {
    condition     = sum([for service in aws_ecs_service.this : service.desired_count]) == 0
    error_message = "A worker keeps running."
  }
  assert {
    condition     = contains(keys(aws_ecs_service.this), "desk-8") && length(aws_nat_gateway.this) == 3
    error_message = "The size is ignored."
  }
}

run "mistakes" {
  command = plan

  variables {
    image          = "example.com/quorum:latest"
    operator_cidrs = ["0.0.0.0/0"]
    real_accounts  = [{ book = "real", venue = "binance", secrets = [] }, { book = "real", venue = "binance", secrets = [] }]
  }

  expect_failures = [var.image, var.operator_cidrs, var.real_accounts]
}
