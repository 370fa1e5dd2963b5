# PostgreSQL, Kafka, a relay, its dashboard, and a shop that places one order per second.
# See docs/guides/install.md. The database passwords are for local use: all ports are bound to
# loopback. The dashboard has no default login, so create one before the first start:
#
#   docker compose run --rm --build --no-deps dashboard ui user add admin --role operator

name: outbox

x-outbox: &outbox
  image: outbox
  build:
    context: .
    args:
      OUTBOX_COMMIT: ${OUTBOX_COMMIT:-}
  read_only: true
  # Reconciliation sorts IDs in temporary files.
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  postgres:
    image: postgres:17
    environment:
      POSTGRES_PASSWORD: local
      POSTGRES_DB: shop
    configs:
      - source: shop.sql
        target: /docker-entrypoint-initdb.d/shop.sql
    volumes:
      - postgres:/var/lib/postgresql/data
    ports: ["127.0.0.1:5432:5432"]
    healthcheck:
      # Use TCP: the Unix socket accepts connections before the database is initialized.
      test: ["CMD", "pg_isready", "--host=127.0.0.1", "--username=postgres"]
      interval: 2s
      retries: 30

  kafka:
    image: apache/kafka:4.1.1
    environment:
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_LISTENERS: INSIDE://:9092,OUTSIDE://:9094,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: INSIDE://kafka:9092,OUTSIDE://localhost:9094
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: INSIDE
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@localhost:9093
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 1
      KAFKA_LOG_DIRS: /var/lib/kafka/data
    volumes:
      - kafka:/var/lib/kafka/data
    ports: ["127.0.0.1:9094:9094"]
    healthcheck:
      test: ["CMD", "nc", "-z", "localhost", "9092"]
      interval: 2s
      retries: 30
      # Kafka needs about 30 s to start on a small machine.
      start_period: 60s

  # The relay does not create Kafka topics by default.
  topics:
    image: apache/kafka:4.1.1
    command: >
      /opt/kafka/bin/kafka-topics.sh --bootstrap-server kafka:9092
      --create --if-not-exists --topic orders --partitions 6
    depends_on:
      kafka: { condition: service_healthy }

  # Run once, and after each upgrade, as the schema owner. The relay and the shop use other roles.
  migrate:
    <<: *outbox
    command: ["migrate"]
    environment:
      OUTBOX_STORE_URL: postgres://postgres:local@postgres/shop
    healthcheck: { disable: true }
    depends_on:
      postgres: { condition: service_healthy }

  rights:
    image: postgres:17
    command:
      - psql
      - postgres://postgres:local@postgres/shop
      - --command=grant outbox_writer to shop; grant outbox_relay, outbox_operator to relay
      - --command=grant outbox_operator to dashboard
    depends_on:
      migrate: { condition: service_completed_successfully }

  relay:
    <<: *outbox
    environment:
      DATABASE_URL: postgres://relay:local@postgres/shop
      BROKER_URL: kafka://kafka:9092
      # For Prometheus. The port is not published.
      OUTBOX_RELAY_LISTEN: 0.0.0.0:9187
      OUTBOX_RELAY_ALLOW_REMOTE: "true"
    volumes:
      - ./packaging/outbox.toml:/outbox/outbox.toml:ro
    restart: unless-stopped
    depends_on:
      rights: { condition: service_completed_successfully }
      topics: { condition: service_completed_successfully }

  # http://localhost:9189
  dashboard:
    <<: *outbox
    command: ["ui"]
    environment:
      DATABASE_URL: postgres://dashboard:local@postgres/shop
      BROKER_URL: kafka://kafka:9092
      OUTBOX_UI_LISTEN: 0.0.0.0:9189
      OUTBOX_UI_USERS_FILE: /outbox/outbox-data/users
    volumes:
      - ./packaging/outbox.toml:/outbox/outbox.toml:ro
      - dashboard:/outbox/outbox-data
    ports: ["127.0.0.1:9189:9189"]
    healthcheck:
      test: ["CMD", "outbox", "health", "--listen", "127.0.0.1:9189"]
    restart: unless-stopped
    depends_on:
      rights: { condition: service_completed_successfully }

  # Inserts a row and enqueues its message in one transaction. See examples/ for real services.
  shop:
    image: postgres:17
    command:
      - sh
      - -c
      - |
        while psql -qAt postgres://shop:local@postgres/shop --command "
          with placed as (insert into orders (customer) values ('ann') returning *)
          select outbox.enqueue('orders', to_jsonb(placed), key => customer) from placed"
        do sleep 1; done
    init: true
    restart: unless-stopped
    depends_on:
      rights: { condition: service_completed_successfully }

  # http://localhost:9090, with `--profile monitoring`
  prometheus:
    image: prom/prometheus:v3.5.0
    profiles: [monitoring]
    configs:
      - source: prometheus.yml
        target: /etc/prometheus/prometheus.yml
    volumes:
      - ./packaging/monitoring/prometheus-alerts.yaml:/etc/prometheus/outbox-alerts.yaml:ro
    ports: ["127.0.0.1:9090:9090"]

  # http://localhost:3000/d/outbox, with `--profile monitoring`. It is read-only and has no users.
  grafana:
    image: grafana/grafana:12.1.0
    profiles: [monitoring]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_BASIC_ENABLED: "false"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_SECURITY_DISABLE_INITIAL_ADMIN_CREATION: "true"
      GF_ANALYTICS_REPORTING_ENABLED: "false"
    configs:
      - source: grafana-datasources.yaml
        target: /etc/grafana/provisioning/datasources/outbox.yaml
      - source: grafana-dashboards.yaml
        target: /etc/grafana/provisioning/dashboards/outbox.yaml
    volumes:
      - ./packaging/monitoring/grafana-dashboard.json:/etc/grafana/outbox/outbox.json:ro
    ports: ["127.0.0.1:3000:3000"]
    depends_on: [prometheus]

configs:
  shop.sql:
    content: |
      create role shop login password 'local';
      create role relay login password 'local';
      create role dashboard login password 'local';
      create table orders (id bigint generated always as identity primary key, customer text not null);
      grant select, insert on orders to shop;
  prometheus.yml:
    content: |
      global: { scrape_interval: 15s, evaluation_interval: 15s }
      rule_files: [outbox-alerts.yaml]
      scrape_configs:
        - job_name: outbox-relay
          static_configs: [{ targets: ["relay:9187"] }]
  grafana-datasources.yaml:
    content: |
      apiVersion: 1
      datasources:
        - { name: Prometheus, type: prometheus, access: proxy, url: "http://prometheus:9090" }
  grafana-dashboards.yaml:
    content: |
      apiVersion: 1
      providers:
        - { name: outbox, options: { path: /etc/grafana/outbox } }

volumes:
  postgres:
  kafka:
  dashboard:
