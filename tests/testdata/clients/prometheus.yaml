# Each target gets the label `name`. That of a task comes from a label of its container.
global:
  scrape_interval: 1h
scrape_configs:
  - job_name: nodes
    dockerswarm_sd_configs: [{ host: "unix:///run/shoal/api/docker.sock", role: nodes, refresh_interval: 1s }]
    relabel_configs: [{ source_labels: [__meta_dockerswarm_node_hostname], target_label: name }]
  - job_name: services
    dockerswarm_sd_configs: [{ host: "unix:///run/shoal/api/docker.sock", role: services, refresh_interval: 1s }]
    relabel_configs: [{ source_labels: [__meta_dockerswarm_service_name], target_label: name }]
  - job_name: tasks
    dockerswarm_sd_configs: [{ host: "unix:///run/shoal/api/docker.sock", role: tasks, refresh_interval: 1s }]
    relabel_configs: [{ source_labels: [__meta_dockerswarm_container_label_scrape], target_label: name }]
