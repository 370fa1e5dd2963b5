# `mkdocs serve` shows the docs as a site with search. CI builds it with --strict.
site_name: outbox
site_dir: target/site
theme:
  name: mkdocs
  color_mode: auto
  # The theme would load the highlighter from a CDN.
  highlightjs: false
markdown_extensions:
  # Code blocks inside lists.
  - pymdownx.superfences
  - toc:
      permalink: true
validation:
  omitted_files: warn
  unrecognized_links: warn
  anchors: warn
nav:
  - Home: README.md
  - Quickstart:
      - guides/install.md
      - quickstart/python.md
      - quickstart/typescript.md
      - quickstart/java.md
      - quickstart/go.md
      - quickstart/rust.md
      - quickstart/mysql.md
  - Concepts:
      - guides/states.md
      - reference/guarantees.md
      - reference/glossary.md
      - guides/comparison.md
      - benchmarks.md
      - decisions.md
  - Clients:
      - clients/README.md
      - clients/testing.md
      - clients/python.md
      - clients/typescript.md
      - clients/java.md
      - clients/go.md
      - clients/rust.md
      - clients/ruby-php.md
  - Guides:
      - guides/handlers.md
      - guides/event-types.md
      - guides/timers.md
      - guides/message-formats.md
      - guides/erase.md
      - guides/postgres.md
      - guides/mysql.md
      - guides/many-databases.md
      - guides/capture.md
      - guides/idempotency.md
      - guides/celery.md
      - guides/prepared.md
      - guides/own-broker.md
  - Operations:
      - operations/README.md
      - operations/dashboard.md
      - operations/monitoring.md
      - operations/runbooks.md
      - operations/sidecar.md
      - operations/kubernetes.md
      - operations/roles.md
      - operations/migrations.md
      - operations/upgrading.md
      - operations/retention.md
      - operations/reconcile.md
      - guides/lost-messages.md
      - guides/audit.md
  - Brokers:
      - brokers/README.md
      - brokers/inbox.md
      - brokers/kafka.md
      - brokers/rabbitmq.md
      - brokers/nats.md
      - brokers/redis.md
      - brokers/aws.md
      - brokers/pubsub.md
      - brokers/amqp1.md
      - brokers/mqtt.md
      - brokers/rocketmq.md
      - brokers/http.md
      - brokers/postgres.md
  - Reference:
      - reference/cli.md
      - reference/configuration.md
      - reference/modes.md
      - reference/sql.md
      - reference/api.md
      - reference/telemetry.md
      - reference/files.md
  - Bundled broker:
      - brokers/log.md
      - bundled-broker/kafka-compatibility.md
      - bundled-broker/security.md
      - bundled-broker/limits.md
      - bundled-broker/recovery.md
      - bundled-broker/file-formats.md
# One-line pointers. Released SQL names these files, so they must exist in the repository.
not_in_nav: |
  /guides/consumer.md
  /guides/enqueue-once.md
  /guides/large-payloads.md
  /internals/consumers.md
  /internals/gaps.md
  /internals/mysql.md
  /reference/message-status.md
  /reference/sql-mysql.md
plugins:
  - search
  # A redirect keeps the old URL's anchor.
  - redirects:
      redirect_maps:
        brokers/kafka-exactly-once.md: brokers/kafka.md
        brokers/kafka-managed.md: brokers/kafka.md
        bundled-broker/README.md: brokers/log.md
        bundled-broker/log.md: README.md#internals
        bundled-broker/transactions.md: README.md#internals
        clients/contract.md: guides/handlers.md
        guides/avro.md: guides/message-formats.md
        guides/consumer-scaling.md: brokers/log.md
        guides/failures.md: guides/states.md
        guides/from-debezium.md: guides/capture.md
        guides/request-reply.md: guides/timers.md
        guides/saga.md: guides/timers.md
        internals/decisions.md: decisions.md
        internals/delivery.md: README.md#internals
        internals/ledger.md: README.md#internals
        internals/many-stores.md: README.md#internals
        internals/sharing.md: README.md#internals
        internals/timers.md: README.md#internals
        operations/alerts.md: operations/monitoring.md
        operations/backups.md: operations/retention.md
        operations/blue-green.md: guides/postgres.md
        operations/connections.md: guides/postgres.md
        operations/doctor.md: operations/monitoring.md
        operations/failover.md: guides/postgres.md
        operations/sizing.md: operations/README.md
        operations/troubleshooting.md: operations/runbooks.md
        reference/cli-broker.md: reference/cli.md
        reference/cli-repair.md: reference/cli.md
        reference/supported.md: reference/guarantees.md
