package commitsend;

import com.rabbitmq.client.AMQP;
import com.rabbitmq.client.Address;
import com.rabbitmq.client.AuthenticationFailureException;
import com.rabbitmq.client.Channel;
import com.rabbitmq.client.Connection;
import com.rabbitmq.client.ConnectionFactory;
import com.rabbitmq.client.Delivery;
import com.rabbitmq.client.LongString;
import com.rabbitmq.client.ShutdownSignalException;
import java.io.IOException;
import java.io.InputStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Base64;
import java.util.Date;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Consumer;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

/** Consumes a queue, and reconnects when the channel is lost. */
final class RabbitMqReader {
  private static final int CLOSE_TIMEOUT_MILLIS = 3000;
  private static final long POLL_MILLIS = 100;

  /** The broker's own maximum. A lower limit would drop the connection at every redelivery. */
  private static final int MAX_BODY_BYTES = 512 << 20;

  /** A quorum queue drops a message at its delivery limit, which is 20 by default. */
  private static final int DELIVERIES_BEFORE_DEFERRAL = 5;

  /**
   * The broker closes the channel when any delivery outlasts its consumer timeout, by default 30
   * minutes, which would cancel the running handlers. So waiting messages move to the queue first.
   */
  private static final long WAIT_NANOS_MAX = TimeUnit.MINUTES.toNanos(5);

  private static final long WAIT_CHECK_NANOS = TimeUnit.SECONDS.toNanos(10);

  /** After this long without a delivery, the queue is empty or this consumer is the standby. */
  private static final long QUIET_NANOS = TimeUnit.SECONDS.toNanos(1);

  private final State state;
  private final String queue;
  private final int prefetch;
  private final ConnectionFactory factory = new ConnectionFactory();
  private final List<Address> addresses;

  RabbitMqReader(
      State state, Url url, String queue, int prefetch, Consumer<ConnectionFactory> customizer)
      throws IOException, GeneralSecurityException {
    this.state = state;
    this.queue = queue;
    this.prefetch = Math.min(prefetch, state.settings.maxPending());
    boolean tls = url.scheme.equals("amqps") || url.options.containsKey("ca");
    addresses = url.hosts(tls ? 5671 : 5672).stream().map(Address::parseAddress).toList();
    if (tls) {
      factory.useSslProtocol(sslContext(url.options.get("ca")));
      factory.enableHostnameVerification();
    }
    if (url.user != null) {
      factory.setUsername(url.user);
      factory.setPassword(Objects.toString(url.password, ""));
    }
    factory.setVirtualHost(url.path.isEmpty() ? "/" : url.path);
    factory.setRequestedHeartbeat(url.number("heartbeat", 10));
    factory.setConnectionTimeout(url.number("connection_timeout", 5000));
    factory.setRequestedChannelMax(url.number("channel_max", factory.getRequestedChannelMax()));
    factory.setRequestedFrameMax(url.number("frame_max", factory.getRequestedFrameMax()));
    factory.setChannelRpcTimeout(10_000);
    factory.setMaxInboundMessageBodySize(MAX_BODY_BYTES);
    customizer.accept(factory);
    // The client's own recovery would hide that queued messages belong to a lost channel.
    factory.setAutomaticRecoveryEnabled(false);
  }

  void run() throws Exception {
    while (!state.stop.isSet()) {
      try {
        if (state.scheduler.isSuspended()) {
          state.sourceAvailable();
          state.sourceFetched();
          Thread.sleep(POLL_MILLIS);
        } else {
          consume();
        }
      } catch (IOException | TimeoutException | ShutdownSignalException e) {
        if (Errors.causes(e).anyMatch(RabbitMqReader::isDenied)) {
          throw e;
        }
        state.awaitResubscription("cannot read RabbitMQ queue \"" + queue + "\"", e);
      }
    }
  }

  private static boolean isDenied(Throwable error) {
    Object reason = error instanceof ShutdownSignalException e ? e.getReason() : null;
    return error instanceof AuthenticationFailureException
        || (reason instanceof AMQP.Channel.Close c && c.getReplyCode() == AMQP.ACCESS_REFUSED)
        // A connection limit has the same code as a denied virtual host, but it is temporary.
        || (reason instanceof AMQP.Connection.Close c
            && c.getReplyCode() == AMQP.NOT_ALLOWED
            && !c.getReplyText().contains("connection limit"));
  }

  private void consume() throws IOException, TimeoutException, InterruptedException {
    Connection connection = factory.newConnection(addresses, state.settings.inbox().consumer);
    try {
      Channel channel = connection.createChannel();
      channel.basicQos(prefetch);
      // Only this thread submits, so no delivery of a lost channel can follow its cancellation.
      var deliveries = new LinkedBlockingQueue<Delivery>();
      var cancelled = new AtomicBoolean();
      channel.basicConsume(
          queue, false, (tag, delivery) -> deliveries.add(delivery), tag -> cancelled.set(true));
      state.sourceAvailable();
      long subscribed = System.nanoTime();
      long checked = subscribed;
      // Messages held during a pause would reach the consumer timeout, and then the delivery limit.
      while (!state.stop.isSet() && !state.scheduler.isSuspendedAndIdle()) {
        if (!channel.isOpen()) {
          throw channel.getCloseReason();
        }
        if (cancelled.get()) {
          throw new IOException("the broker cancelled the subscription");
        }
        if (System.nanoTime() - checked > WAIT_CHECK_NANOS) {
          checked = System.nanoTime();
          state.scheduler.moveToQueueAfter(WAIT_NANOS_MAX);
        }
        Delivery first = deliveries.poll(POLL_MILLIS, TimeUnit.MILLISECONDS);
        if (first != null) {
          var arrived = new ArrayList<>(List.of(first));
          deliveries.drainTo(arrived);
          state.scheduler.submit(arrived.stream().map(one -> job(one, channel)).toList());
          state.sourceFetched();
        } else if (!state.fetched && System.nanoTime() - subscribed > QUIET_NANOS) {
          state.sourceFetched();
        }
      }
      if (state.stop.isSet()) {
        state.workers.drain();
      }
      // Closing the channel first makes the broker process the last acknowledgements.
      channel.abort();
    } finally {
      state.scheduler.cancel(connection);
      connection.abort(CLOSE_TIMEOUT_MILLIS);
    }
  }

  private Job job(Delivery delivery, Channel channel) {
    long tag = delivery.getEnvelope().getDeliveryTag();
    Envelope envelope = open(delivery, queue, state.settings.idHeader());
    var job = new Job(envelope, channel.getConnection(), () -> acknowledge(channel, tag));
    Map<String, Object> headers = delivery.getProperties().getHeaders();
    if (headers != null
        && headers.get("x-delivery-count") instanceof Number count
        && count.longValue() >= DELIVERIES_BEFORE_DEFERRAL) {
      job.deferral = Deferral.WITHOUT_ERROR;
    }
    return job;
  }

  private void acknowledge(Channel channel, long tag) {
    try {
      channel.basicAck(tag, false);
    } catch (IOException | ShutdownSignalException e) {
      state.settings.warn("cannot acknowledge a message; the inbox will skip the duplicate", e);
    }
  }

  static Envelope open(Delivery delivery, String queue, String idHeader) {
    AMQP.BasicProperties properties = delivery.getProperties();
    var headers = new LinkedHashMap<String, byte[]>();
    put(headers, "reply-to", properties.getReplyTo());
    put(headers, "correlation-id", properties.getCorrelationId());
    if (properties.getHeaders() != null) {
      properties
          .getHeaders()
          .forEach((name, value) -> put(headers, name, value == null ? "" : value));
    }
    var envelope =
        new Envelope(
            headers, properties.getContentType(), delivery.getBody(), "cloudEvents:", idHeader);
    if (envelope.id == null) {
      envelope.id = Ids.ofAmqpMessageId(queue, properties.getMessageId());
    }
    if (envelope.topic == null) {
      envelope.topic = delivery.getEnvelope().getRoutingKey();
    }
    if (envelope.time == null) {
      Date timestamp = properties.getTimestamp();
      envelope.time = timestamp == null ? Instant.now() : timestamp.toInstant();
    }
    if (envelope.key != null && "base64".equals(envelope.headers.get(Message.KEY_ENCODING))) {
      envelope.key = decodeKey(envelope.key);
    }
    return envelope;
  }

  private static byte[] decodeKey(byte[] key) {
    try {
      return Base64.getDecoder().decode(key);
    } catch (IllegalArgumentException e) {
      return key;
    }
  }

  /** Omits lists and tables, such as the broker's own {@code x-death}. */
  private static void put(Map<String, byte[]> headers, String name, Object value) {
    if (value instanceof LongString text) {
      headers.put(name, text.getBytes());
    } else if (value instanceof byte[] bytes) {
      headers.put(name, bytes);
    } else if (value instanceof Date date) {
      put(headers, name, date.getTime() / 1000);
    } else if (value instanceof String || value instanceof Number || value instanceof Boolean) {
      headers.put(name, value.toString().getBytes(StandardCharsets.UTF_8));
    }
  }

  private static SSLContext sslContext(String caFile) throws IOException, GeneralSecurityException {
    if (caFile == null) {
      return SSLContext.getDefault();
    }
    KeyStore authorities = KeyStore.getInstance(KeyStore.getDefaultType());
    authorities.load(null, null);
    try (InputStream pem = Files.newInputStream(Path.of(caFile))) {
      for (Certificate ca : CertificateFactory.getInstance("X.509").generateCertificates(pem)) {
        authorities.setCertificateEntry("ca" + authorities.size(), ca);
      }
    }
    var trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
    trust.init(authorities);
    SSLContext context = SSLContext.getInstance("TLS");
    context.init(null, trust.getTrustManagers(), null);
    return context;
  }
}
