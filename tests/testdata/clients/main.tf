# Many values are spelled as Shoal would not spell them.

terraform {
  required_providers {
    # kreuzwerker/docker, under the name that conda-forge gives it.
    docker = { source = "registry.terraform.io/hashicorp/docker" }
  }
}

variable "greeting" {}

resource "docker_network" "blue" {
  name    = "blue"
  driver  = "overlay"
  options = { "com.docker.network.driver.mtu" = "1400" }
}

resource "docker_secret" "key" {
  name = "key"
  data = base64encode("canary")
}

resource "docker_config" "motd" {
  name = "motd"
  data = base64encode("welcome")
}

resource "docker_service" "web" {
  name = "web"

  task_spec {
    container_spec {
      image   = "page:latest"
      command = ["serve"]
      env     = { GREETING = var.greeting, AGE = "3" }

      labels {
        label = "tier"
        value = "front"
      }
      secrets {
        secret_id   = docker_secret.key.id
        secret_name = docker_secret.key.name
        file_name   = "key"
      }
      configs {
        config_id   = docker_config.motd.id
        config_name = docker_config.motd.name
        file_name   = "/etc/motd"
      }
      mounts {
        type   = "volume"
        source = "cache"
        target = "/cache"
      }
    }
    networks_advanced {
      name = docker_network.blue.id
    }
    placement {
      constraints = ["node.role == worker"]
    }
    log_driver {
      name    = "json-file"
      options = { max-size = "10m" }
    }
  }

  mode {
    replicated {
      replicas = 2
    }
  }
  endpoint_spec {
    ports {
      name           = "http"
      target_port    = 80
      published_port = 8080
    }
  }
  converge_config {
    delay = "1s"
  }
}
