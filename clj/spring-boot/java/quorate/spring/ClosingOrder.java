package quorate.spring;

import java.util.stream.Stream;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.BeanFactoryUtils;
import org.springframework.beans.factory.FactoryBean;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.context.ApplicationListener;
import org.springframework.context.event.ApplicationEventMulticaster;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.context.support.AbstractApplicationContext;
import org.springframework.core.ResolvableType;

/**
 * Puts a listener of {@link ContextClosedEvent} after the application's own, which may tell jobs to stop, and before
 * Spring's beans, such as executors, which become unusable on that event.
 *
 * <p>{@code Ordered} cannot express that, because both kinds have the lowest precedence. Among such equals, Spring
 * calls the listeners that it knows as objects first, and then those that it knows only by name, in the order in which
 * they were added.
 */
final class ClosingOrder implements BeanPostProcessor {
    private final ConfigurableListableBeanFactory beans;
    private final ApplicationEventMulticaster events;

    private ClosingOrder(ConfigurableListableBeanFactory beans) {
        this.beans = beans;
        events = beans.getBean(
                AbstractApplicationContext.APPLICATION_EVENT_MULTICASTER_BEAN_NAME, ApplicationEventMulticaster.class);
    }

    static void insert(
            ConfigurableListableBeanFactory beans, String name, ApplicationListener<ContextClosedEvent> listener) {
        ClosingOrder order = new ClosingOrder(beans);
        beans.registerSingleton(name, listener);
        order.events.addApplicationListenerBean(name);
        for (String other : beans.getBeanNamesForType(ApplicationListener.class, false, false)) {
            if (closesWithContext(beans.getType(other, false))) {
                order.moveToEnd(other, order.isCreated(other) ? beans.getBean(other) : null);
            }
        }
        beans.addBeanPostProcessor(order);
    }

    /** Spring has just registered a lazy bean as an object. */
    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
        if (closesWithContext(bean.getClass())
                && beans.containsBeanDefinition(name)
                && beans.getMergedBeanDefinition(name).isSingleton()) {
            moveToEnd(bean instanceof FactoryBean ? BeanFactory.FACTORY_BEAN_PREFIX + name : name, bean);
        }
        return bean;
    }

    private boolean isCreated(String name) {
        return beans.containsSingleton(BeanFactoryUtils.transformedBeanName(name));
    }

    /** {@code bean} is null if it has not been created yet. */
    private void moveToEnd(String name, Object bean) {
        events.removeApplicationListeners(listener -> listener == bean);
        events.removeApplicationListenerBean(name);
        events.addApplicationListenerBean(name);
    }

    /** Whether {@code type} is or extends a class of Spring that listens for the event. */
    private static boolean closesWithContext(Class<?> type) {
        return Stream.<Class<?>>iterate(type, c -> c != null, Class::getSuperclass)
                .filter(c -> !c.isInterface() && c.getName().startsWith("org.springframework."))
                .filter(ApplicationListener.class::isAssignableFrom)
                .map(c -> ResolvableType.forClass(c).as(ApplicationListener.class).getGeneric().toClass())
                .anyMatch(event -> event.isAssignableFrom(ContextClosedEvent.class));
    }
}
