output "lake" {
  description = "Address of the lake, for `--archive` and `quorum ops lake`."
  value       = local.lake
}

output "brokers" {
  description = "Value of QUORUM_KAFKA_BOOTSTRAP."
  value       = local.brokers
}

output "outbound_addresses" {
  description = "Addresses from which the workers reach a venue. Restrict its keys to them."
  value       = aws_eip.nat[*].public_ip
}

output "secrets_to_fill" {
  description = "Secrets that need a value before their workers can start."
  value       = [for secret in aws_secretsmanager_secret.third_party : secret.name]
}

output "alarm_topic" {
  description = "SNS topic for alarms and alerts."
  value       = aws_sns_topic.alarms.arn
}

output "analyst_policy" {
  description = "IAM policy for people who read the lake."
  value       = aws_iam_policy.analyst.arn
}

output "experiments" {
  description = "Address of the results of experiments. They expire after 30 days."
  value       = local.experiments
}

output "run_experiment" {
  description = "Value of `aws ecs run-task --cli-input-json` for a sweep on Spot capacity."
  value = jsonencode({
    cluster                  = aws_ecs_cluster_capacity_providers.this.cluster_name
    taskDefinition           = aws_ecs_task_definition.experiment.family
    capacityProviderStrategy = [{ capacityProvider = "FARGATE_SPOT", weight = 1 }]
    networkConfiguration     = { awsvpcConfiguration = { subnets = aws_subnet.private[*].id, securityGroups = [aws_security_group.clients.id] } }
  })
}

output "run_task" {
  description = "Value of `aws ecs run-task --cli-input-json`."
  value = jsonencode({
    cluster              = aws_ecs_cluster.this.name
    launchType           = "FARGATE"
    networkConfiguration = { awsvpcConfiguration = { subnets = aws_subnet.private[*].id, securityGroups = [aws_security_group.clients.id] } }
  })
}
