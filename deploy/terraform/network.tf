# Everything runs in private subnets. The public ones hold only NAT gateways, whose fixed addresses a venue can allow.

resource "aws_vpc" "this" {
  cidr_block           = var.vpc_cidr
  enable_dns_hostnames = true
  tags                 = { Name = var.name }
}

resource "aws_default_security_group" "closed" {
  vpc_id = aws_vpc.this.id
}

resource "aws_subnet" "private" {
  count             = 3
  vpc_id            = aws_vpc.this.id
  availability_zone = var.zones[count.index]
  cidr_block        = cidrsubnet(var.vpc_cidr, 4, count.index)
  tags              = { Name = "${var.name}-private-${count.index}" }
}

resource "aws_subnet" "public" {
  count             = local.size.nat_gateways
  vpc_id            = aws_vpc.this.id
  availability_zone = var.zones[count.index]
  cidr_block        = cidrsubnet(var.vpc_cidr, 8, 240 + count.index)
  tags              = { Name = "${var.name}-public-${count.index}" }
}

resource "aws_internet_gateway" "this" {
  vpc_id = aws_vpc.this.id
}

resource "aws_eip" "nat" {
  count  = local.size.nat_gateways
  domain = "vpc"
}

resource "aws_nat_gateway" "this" {
  count         = local.size.nat_gateways
  allocation_id = aws_eip.nat[count.index].id
  subnet_id     = aws_subnet.public[count.index].id
  depends_on    = [aws_internet_gateway.this]
}

resource "aws_route_table" "public" {
  vpc_id = aws_vpc.this.id

  route {
    cidr_block = "0.0.0.0/0"
    gateway_id = aws_internet_gateway.this.id
  }
}

resource "aws_route_table_association" "public" {
  count          = local.size.nat_gateways
  subnet_id      = aws_subnet.public[count.index].id
  route_table_id = aws_route_table.public.id
}

resource "aws_route_table" "private" {
  count  = 3
  vpc_id = aws_vpc.this.id
}

resource "aws_route" "outbound" {
  count                  = 3
  route_table_id         = aws_route_table.private[count.index].id
  destination_cidr_block = "0.0.0.0/0"
  nat_gateway_id         = element(aws_nat_gateway.this[*].id, count.index)
}

resource "aws_route_table_association" "private" {
  count          = 3
  subnet_id      = aws_subnet.private[count.index].id
  route_table_id = aws_route_table.private[count.index].id
}

# The lake's traffic would otherwise pay for the NAT gateway.
resource "aws_vpc_endpoint" "s3" {
  vpc_id          = aws_vpc.this.id
  service_name    = "com.amazonaws.${var.region}.s3"
  route_table_ids = aws_route_table.private[*].id
}

resource "aws_security_group" "clients" {
  name        = "${var.name}-clients"
  description = "Workers, one-off tasks and the rotation function"
  vpc_id      = aws_vpc.this.id
}

resource "aws_security_group" "kafka" {
  name        = "${var.name}-kafka"
  description = "Brokers"
  vpc_id      = aws_vpc.this.id
}

resource "aws_security_group" "trusted" {
  name        = "${var.name}-trusted"
  description = "File system with the digests of trusted code"
  vpc_id      = aws_vpc.this.id
}

locals {
  servers = {
    kafka   = { group = aws_security_group.kafka.id, port = 9096 }
    trusted = { group = aws_security_group.trusted.id, port = 2049 }
  }
  operated = {
    kafka   = local.servers.kafka
    metrics = { group = aws_security_group.clients.id, port = local.health_port }
  }
}

resource "aws_vpc_security_group_egress_rule" "to_servers" {
  for_each                     = local.servers
  description                  = "To ${each.key}"
  security_group_id            = aws_security_group.clients.id
  referenced_security_group_id = each.value.group
  ip_protocol                  = "tcp"
  from_port                    = each.value.port
  to_port                      = each.value.port
}

resource "aws_vpc_security_group_ingress_rule" "from_clients" {
  for_each                     = local.servers
  description                  = "From workers"
  security_group_id            = each.value.group
  referenced_security_group_id = aws_security_group.clients.id
  ip_protocol                  = "tcp"
  from_port                    = each.value.port
  to_port                      = each.value.port
}

resource "aws_vpc_security_group_egress_rule" "internet" {
  for_each          = { "443" = "AWS, venues and models", "587" = "E-mail", "9443" = "Binance streams" }
  description       = each.value
  security_group_id = aws_security_group.clients.id
  cidr_ipv4         = "0.0.0.0/0"
  ip_protocol       = "tcp"
  from_port         = each.key
  to_port           = each.key
}

resource "aws_vpc_security_group_ingress_rule" "from_operators" {
  for_each          = { for pair in setproduct(keys(local.operated), var.operator_cidrs) : join(" ", pair) => pair }
  description       = "From operators"
  security_group_id = local.operated[each.value[0]].group
  cidr_ipv4         = each.value[1]
  ip_protocol       = "tcp"
  from_port         = local.operated[each.value[0]].port
  to_port           = local.operated[each.value[0]].port
}

resource "aws_flow_log" "this" {
  vpc_id               = aws_vpc.this.id
  traffic_type         = "REJECT"
  log_destination_type = "s3"
  log_destination      = "${aws_s3_bucket.this["audit"].arn}/flows"
  depends_on           = [aws_s3_bucket_policy.this]
}
