# Sweeps run on Spot capacity, which AWS can take back with two minutes' notice. They have no login to Kafka.

resource "aws_ecs_cluster_capacity_providers" "this" {
  cluster_name       = aws_ecs_cluster.this.name
  capacity_providers = ["FARGATE", "FARGATE_SPOT"]
}

resource "aws_ecs_task_definition" "experiment" {
  family                   = "${var.name}-experiment"
  requires_compatibilities = ["FARGATE"]
  network_mode             = "awsvpc"
  cpu                      = 4096
  memory                   = 16384
  task_role_arn            = aws_iam_role.task["experiment"].arn
  execution_role_arn       = aws_iam_role.launch["experiment"].arn

  container_definitions = jsonencode([
    merge(local.preparing, { environment = [{ name = "FILES", value = jsonencode(local.files) }] }),
    merge(local.quorum, {
      entryPoint  = ["python", "-c", file("${path.module}/experiment.py")]
      command     = ["/books/matrix.yaml"]
      stopTimeout = 120
      mountPoints = local.preparing.mountPoints
      environment = [{ name = "RESULTS", value = local.experiments }, { name = "AWS_DEFAULT_REGION", value = var.region }]
    }),
  ])

  volume {
    name = "tmp"
  }

  volume {
    name = "books"
  }
}
