# All of Quorum on one machine, on paper money: Kafka, the workers, a book with its feeds, the web UI, an S3-compatible
# store with the lake, Prometheus and Grafana (http://127.0.0.1:3000).
#
#     docker compose up --build --detach                # needs Docker Engine 25 and Compose 2.24, or newer
#     docker compose exec web quorum ops token --link   # logs you in to the web UI
#
# The file .env selects a book and holds its keys: see .env.example and docs/kafka.md#docker-compose. Each `up` applies the book's
# edits without asking. A variable without a value below comes from .env, and reaches only the service that lists it.
# Ports are published only on 127.0.0.1, because no service but the web UI requires a login.

name: quorum

x-worker: &worker
  image: quorum:local
  pull_policy: never # the service `sequencer` builds it
  restart: unless-stopped
  init: true
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  environment: &environment
    QUORUM_KAFKA_BOOTSTRAP: kafka:19092
    QUORUM_KAFKA_NAMESPACE: ${QUORUM_KAFKA_NAMESPACE:-}
    QUORUM_HEALTH_NAMES: sequencer,desk,strategy,gateway,executor,feed,archiver,alerts,bars,sentiment,venue # what Prometheus scrapes
    QUORUM_TRUST_DIR: /trusted # outlives the container: strategies need their old files, and the key of their states
  volumes:
    - ${QUORUM_BOOKS:-./examples}:/books:ro
    - trusted:/trusted
  depends_on:
    kafka:
      condition: service_healthy
  healthcheck: &health
    test: [CMD, python, -c, "from urllib.request import urlopen; urlopen('http://127.0.0.1:9100/healthz', timeout=4)"]
    interval: 10s
    timeout: 5s
    retries: 3
    start_period: 60s
  stop_grace_period: 30s

services:
  kafka:
    image: apache/kafka:4.4.0@sha256:833b867a9585a141da455dc2b57431c65cbccb27f11c91f694444cca9f777e0f
    restart: unless-stopped
    environment:
      KAFKA_NODE_ID: "1"
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka:9093
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_LISTENERS: INSIDE://:19092,OUTSIDE://:9092,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: INSIDE://kafka:19092,OUTSIDE://127.0.0.1:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: INSIDE
      KAFKA_LOG_DIRS: /var/lib/kafka/data
      KAFKA_AUTO_CREATE_TOPICS_ENABLE: "false"
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: "1"
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: "1"
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: "1"
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: "0"
    ports: ["127.0.0.1:9092:9092"]
    volumes: ["kafka:/var/lib/kafka/data"]
    healthcheck:
      test: [CMD, /opt/kafka/bin/kafka-broker-api-versions.sh, --bootstrap-server, "kafka:19092"]
      interval: 15s
      timeout: 10s
      retries: 5
      start_period: 60s
      start_interval: 3s
    stop_grace_period: 30s

  # The key of this S3 server is no secret, and its other ports need none, so no port is published.
  store:
    image: chrislusf/seaweedfs:4.18@sha256:37ff8b1c2aff48edc2ac4439d0c5b0b73a9ee100e0ab93c68e6bceb00d1cba28
    restart: unless-stopped
    command: [server, -s3, -dir=/data, -ip.bind=0.0.0.0, -master.volumeSizeLimitMB=1024, -volume.max=0]
    environment: &key # the server accepts only the key that it is given here
      AWS_ACCESS_KEY_ID: quorum
      AWS_SECRET_ACCESS_KEY: not-a-secret
    expose: ["8333"]
    volumes: ["store:/data"]
    healthcheck:
      # Creates the lake's bucket once the store is up.
      test:
        - CMD
        - sh
        - -c
        - >-
          wget -q --spider http://127.0.0.1:8333/healthz
          && { echo s3.bucket.list | weed shell | grep -qw quorum || echo 's3.bucket.create -name quorum' | weed shell; }
      interval: 10s
      timeout: 5s
      retries: 5
      start_period: 30s

  sequencer:
    <<: *worker
    build:
      context: .
      args:
        QUORUM_COMMIT: ${QUORUM_COMMIT:-}
    command: [ops, worker, sequencer, "/books/${QUORUM_BOOK:-live.yaml}", --worker, sequencer-1, --metrics-host, 0.0.0.0, --metrics-port, "9100"]

  desk:
    <<: *worker
    command: [ops, worker, desk, "/books/${QUORUM_BOOK:-live.yaml}", --worker, desk-1, --metrics-host, 0.0.0.0, --metrics-port, "9100"]

  strategy:
    <<: *worker
    command: [ops, worker, strategy, "/books/${QUORUM_BOOK:-live.yaml}", --worker, strategy-1, --metrics-host, 0.0.0.0, --metrics-port, "9100"]

  gateway:
    <<: *worker
    command: [ops, worker, gateway, "/books/${QUORUM_BOOK:-live.yaml}", --worker, gateway-1, --metrics-host, 0.0.0.0, --metrics-port, "9100"]
    env_file: [{path: .env.gateway, required: false}] # for keys with other names
    environment:
      <<: *environment
      QUORUM_KEYS:
      ANTHROPIC_API_KEY:
      CEREBRAS_API_KEY:
      DEEPSEEK_API_KEY:
      FIREWORKS_API_KEY:
      GEMINI_API_KEY:
      GROQ_API_KEY:
      MISTRAL_API_KEY:
      MOONSHOT_API_KEY:
      OPENAI_API_KEY:
      OPENROUTER_API_KEY:
      TOGETHER_API_KEY:
      XAI_API_KEY:

  executor:
    <<: *worker
    command: [ops, worker, executor, --worker, executor-1, --metrics-host, 0.0.0.0, --metrics-port, "9100"]

  # The executor of an account at a venue's testnet. It refuses real money, because the broker has no logins.
  venue:
    extends: executor
    profiles: [venue]
    command: >-
      ops worker executor "/books/${QUORUM_BOOK:-live.yaml}" --venue "${VENUE:-}" ${VENUE_OPTIONS:-}
      --worker venue-1 --metrics-host 0.0.0.0 --metrics-port 9100
    environment: # a list, because Compose replaces no variables in the keys of a map
      - QUORUM_VENUE_${VENUE_ACCOUNT:-}_KEY=${VENUE_KEY:-}
      - QUORUM_VENUE_${VENUE_ACCOUNT:-}_SECRET=${VENUE_SECRET:-}
      - QUORUM_VENUE_${VENUE_ACCOUNT:-}_PASSWORD=${VENUE_PASSWORD:-}

  # The feeds that the book implies, and all in QUORUM_FEEDS. The invented market of @testvenue plays in this container.
  feed:
    <<: *worker
    command: >-
      ops worker feed "/books/${QUORUM_BOOK:-live.yaml}" ${QUORUM_FEEDS:+--feeds "/books/$QUORUM_FEEDS"}
      --worker feed-1 --metrics-host 0.0.0.0 --metrics-port 9100
    env_file: [{path: .env.feed, required: false}] # for keys with other names
    environment:
      <<: *environment
      QUORUM_KEYS:
      APCA_API_KEY_ID:
      APCA_API_SECRET_KEY:
      EDGAR_IDENTITY:
      FINNHUB_API_KEY:
      FRED_API_KEY:
      NEWSAPI_KEY:
      QUORUM_WEBHOOK_SECRET:
      X_BEARER_TOKEN:

  sentiment:
    <<: *worker
    command: [ops, worker, sentiment, --worker, sentiment-1, --metrics-host, 0.0.0.0, --metrics-port, "9100"]

  # Builds bars from trades for your own consumers. A book needs none of them, because its desk builds its own.
  bars:
    <<: *worker
    profiles: [bars]
    command: [ops, worker, bars, --worker, bars-1, --metrics-host, 0.0.0.0, --metrics-port, "9100"]

  # Starts or changes the book, and exits.
  book:
    <<: *worker
    command: [books, apply, "/books/${QUORUM_BOOK:-live.yaml}", --edits, --accept-edits, --reason, docker compose up, --wait, "120"]
    restart: "no"
    healthcheck: {disable: true}
    depends_on: &started # a worker creates the topics
      sequencer:
        condition: service_healthy
      desk:
        condition: service_healthy

  web:
    <<: *worker
    command: [serve, --live, --host, 0.0.0.0, --url, "http://127.0.0.1:8600", --port, "8600"]
    ports: ["127.0.0.1:8600:8600"]
    environment: &lake
      <<: [*environment, *key]
      AWS_ENDPOINT_URL_S3: http://store:8333
      AWS_REGION: us-east-1
    depends_on: *started
    healthcheck:
      <<: *health
      test: [CMD, python, -c, "from urllib.request import urlopen; urlopen('http://127.0.0.1:8600/login', timeout=4)"]

  archiver:
    <<: *worker
    command: [ops, worker, archiver, --lake, "s3://quorum/lake", --worker, archiver-1, --metrics-host, 0.0.0.0, --metrics-port, "9100"]
    environment: *lake
    depends_on:
      kafka:
        condition: service_healthy
      store:
        condition: service_healthy

  # Starts with `--profile alerts`. Put the secrets that the routes name into .env.alerts (docs/monitoring.md).
  alerts:
    <<: *worker
    profiles: [alerts]
    command: [ops, worker, alerts, "/books/${QUORUM_ROUTES:-alerts.yaml}", --worker, alerts-1, --metrics-host, 0.0.0.0, --metrics-port, "9100"]
    env_file: [{path: .env.alerts, required: false}]
    depends_on: [] # it reports a broker that does not start

  prometheus:
    image: prom/prometheus:v3.5.0@sha256:63805ebb8d2b3920190daf1cb14a60871b16fd38bed42b857a3182bc621f4996
    restart: unless-stopped
    command: [--config.file=/etc/prometheus/prometheus.yml, --storage.tsdb.path=/prometheus, --storage.tsdb.retention.time=90d]
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./deploy/prometheus/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - prometheus:/prometheus
    healthcheck:
      test: [CMD, wget, -q, --spider, "http://127.0.0.1:9090/-/ready"]
      interval: 10s
      timeout: 5s
      retries: 5
      start_period: 20s

  grafana:
    image: grafana/grafana:12.0.2@sha256:b5b59bfc7561634c2d7b136c4543d702ebcc94a3da477f21ff26f89ffd4214fa
    restart: unless-stopped
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true" # read-only access for anyone who can reach port 3000
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_SECURITY_DISABLE_INITIAL_ADMIN_CREATION: "true"
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /var/lib/dashboards/quorum.json
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./deploy/grafana/provisioning:/etc/grafana/provisioning:ro
      - ./deploy/grafana/dashboards:/var/lib/dashboards:ro
      - grafana:/var/lib/grafana
    depends_on:
      prometheus:
        condition: service_healthy
    healthcheck:
      test: [CMD, wget, -q, --spider, "http://127.0.0.1:3000/api/health"]
      interval: 10s
      timeout: 5s
      retries: 5
      start_period: 30s

volumes:
  trusted:
  kafka:
  store:
  prometheus:
  grafana:
