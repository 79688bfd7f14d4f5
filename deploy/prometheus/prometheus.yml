# Scrapes the workers of docker-compose.yml every five seconds.
global:
  scrape_interval: 5s

scrape_configs:
  - job_name: quorum
    static_configs:
      - targets: ["sequencer:9100", "desk:9100", "strategy:9100", "gateway:9100", "executor:9100", "feed:9100", "archiver:9100", "sentiment:9100"]
      - targets: ["alerts:9100", "bars:9100", "venue:9100"] # down unless their profile is on
