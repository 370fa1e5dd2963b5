# PostgreSQL, Kafka, a relay, and a shop that places one order per second.
# See docs/guides/install.md. The passwords are for local use: all ports are bound to loopback.

name: outbox

x-outbox: &outbox
  image: outbox
  build:
    context: .
    args:
      OUTBOX_COMMIT: ${OUTBOX_COMMIT:-}
  read_only: true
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
      --create --if-not-exists --topic orders.placed --partitions 6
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
    depends_on:
      migrate: { condition: service_completed_successfully }

  relay:
    <<: *outbox
    environment:
      DATABASE_URL: postgres://relay:local@postgres/shop
      BROKER_URL: kafka://kafka:9092
    volumes:
      - ./packaging/outbox.toml:/outbox/outbox.toml:ro
    restart: unless-stopped
    depends_on:
      rights: { condition: service_completed_successfully }
      topics: { condition: service_completed_successfully }

  # Inserts a row and enqueues its message in one transaction. See examples/ for real services.
  shop:
    image: postgres:17
    command:
      - sh
      - -c
      - |
        while psql -qAt postgres://shop:local@postgres/shop --command "
          with placed as (insert into orders (customer) values ('ann') returning *)
          select outbox.enqueue('orders.placed', to_jsonb(placed), key => customer) from placed"
        do sleep 1; done
    init: true
    restart: unless-stopped
    depends_on:
      rights: { condition: service_completed_successfully }

configs:
  shop.sql:
    content: |
      create role shop login password 'local';
      create role relay login password 'local';
      create table orders (id bigint generated always as identity primary key, customer text not null);
      grant select, insert on orders to shop;

volumes:
  postgres:
  kafka:
