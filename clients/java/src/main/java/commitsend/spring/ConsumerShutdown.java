package commitsend.spring;

import commitsend.InboxConsumer;
import org.springframework.context.ApplicationListener;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.core.Ordered;

/** Closes the consumer beans first, while the executors and clients that handlers use still run. */
record ConsumerShutdown(ConfigurableApplicationContext context)
    implements ApplicationListener<ContextClosedEvent>, Ordered {
  @Override
  public void onApplicationEvent(ContextClosedEvent event) {
    if (event.getApplicationContext() != context) {
      return;
    }
    for (String name : context.getBeanNamesForType(InboxConsumer.class, false, false)) {
      if (context.getBeanFactory().getSingleton(name) instanceof InboxConsumer consumer) {
        consumer.close();
      }
    }
  }

  @Override
  public boolean supportsAsyncExecution() {
    return false;
  }

  @Override
  public int getOrder() {
    return HIGHEST_PRECEDENCE;
  }
}
