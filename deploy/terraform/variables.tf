variable "name" {
  description = "Prefix of every resource's name."
  type        = string
  default     = "quorum"

  validation {
    condition     = can(regex("^[a-z][a-z0-9]{1,15}$", var.name))
    error_message = "Use 2 to 16 lowercase letters and digits, starting with a letter."
  }
}

variable "region" {
  description = "AWS region. Choose one from which your venues accept requests."
  type        = string
}

variable "zones" {
  description = "Three availability zones of the region, one per broker."
  type        = list(string)

  validation {
    condition     = length(distinct(var.zones)) == 3 && length(var.zones) == 3
    error_message = "Name three different zones: topics have three replicas."
  }
}

variable "image" {
  description = "Quorum's image, as REPOSITORY@sha256:DIGEST. A private one must be in this account's ECR."
  type        = string

  validation {
    condition     = can(regex("@sha256:[0-9a-f]{64}$", var.image))
    error_message = "Pin the image by digest. With a tag, a restart could upgrade one role and not the others."
  }
}

variable "email" {
  description = "Address that receives budget and infrastructure alarms. It must confirm the subscription."
  type        = string
}

variable "size" {
  description = "A key of sizes.json: the brokers, the workers' CPU and memory, and the number of NAT gateways."
  type        = string
  default     = "small"

  validation {
    condition     = contains(keys(jsondecode(file("${path.module}/sizes.json"))), var.size)
    error_message = "Use small, medium or large."
  }
}

variable "books_folder" {
  description = "Folder with books, their Python files, feeds.yaml and alerts.yaml. Tasks see them in /books."
  type        = string

  validation {
    condition     = length(fileset(var.books_folder, "*.yaml")) > 0
    error_message = "The folder has no .yaml file; name the one that contains your books."
  }
}

variable "feeds" {
  description = "Feeds of feeds.yaml to run. `user` is prices or texts; `secrets` are environment variables."
  type        = map(object({ user = string, secrets = optional(set(string), []) }))
  default     = {}

  validation {
    condition     = alltrue([for feed in var.feeds : contains(["prices", "texts"], feed.user)])
    error_message = "A feed's user is prices or texts."
  }

  validation {
    condition     = length(var.feeds) == 0 || fileexists("${var.books_folder}/feeds.yaml")
    error_message = "Feeds need a feeds.yaml in books_folder."
  }
}

variable "real_accounts" {
  description = "Accounts that trade REAL MONEY. The book's file is BOOK.yaml; `secrets` are its keys' variables, including a QUORUM_VENUE_*_SECRET for IB and MetaTrader."
  type = list(object({
    book                = string
    venue               = string
    secrets             = set(string)
    key_cannot_withdraw = optional(bool, false)
  }))
  default = []

  validation {
    condition     = length(distinct([for each in var.real_accounts : "${each.book}-${each.venue}"])) == length(var.real_accounts)
    error_message = "List each book and venue once: two executors would keep replacing each other."
  }

  validation {
    condition     = alltrue([for each in var.real_accounts : fileexists("${var.books_folder}/${each.book}.yaml")])
    error_message = "Each real account needs BOOK.yaml in books_folder, named after its book."
  }
}

variable "model_secrets" {
  description = "Environment variables with the keys of model providers. Only the gateway gets them."
  type        = set(string)
  default     = []
}

variable "strategy_secrets" {
  description = "Environment variables for the strategy workers. Name QUORUM_STATE_KEY if a strategy keeps a state."
  type        = set(string)
  default     = []
}

variable "alert_secrets" {
  description = "Environment variables that alerts.yaml names. The alerts worker runs if books_folder has that file."
  type        = set(string)
  default     = []
}

variable "processors" {
  description = "Optional roles to run: bars, sentiment."
  type        = set(string)
  default     = []

  validation {
    condition     = length(setsubtract(var.processors, ["bars", "sentiment"])) == 0
    error_message = "The processors are bars and sentiment."
  }
}

variable "running" {
  description = "False stops all workers and keeps all data, as the first step of an upgrade."
  type        = bool
  default     = true
}

variable "lock_mode" {
  description = "Object Lock on the trading record for seven years. Nobody, not even AWS, can lift `compliance`."
  type        = string
  default     = "governance"

  validation {
    condition     = contains(["governance", "compliance"], var.lock_mode)
    error_message = "Use governance or compliance."
  }
}

variable "monthly_budget_usd" {
  description = "Monthly budget of the whole AWS account. The alarm comes at 80 % of it."
  type        = number
  default     = 500
}

variable "kafka_version" {
  description = "MSK's Kafka version. The brokers of size small do not support KRaft, and so no version from 4."
  type        = string
  default     = "3.9.x"
}

variable "vpc_cidr" {
  description = "A /16 for the new VPC."
  type        = string
  default     = "10.42.0.0/16"
}

variable "operator_cidrs" {
  description = "Networks, such as a VPN's, that may reach Kafka and the workers' metrics, which show positions."
  type        = set(string)
  default     = []

  validation {
    condition     = alltrue([for cidr in var.operator_cidrs : can(cidrhost(cidr, 0)) && !endswith(cidr, "/0")])
    error_message = "Name private networks in CIDR form, not the whole internet."
  }
}

variable "rotation_schedule" {
  description = "When Kafka's passwords change, in UTC. Every worker then restarts, so choose a quiet hour."
  type        = string
  default     = "cron(0 6 ? * SUN#1 *)"
}
