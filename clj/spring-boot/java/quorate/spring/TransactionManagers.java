package quorate.spring;

import java.util.stream.Stream;
import org.springframework.beans.factory.BeanFactoryUtils;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.transaction.ConfigurableTransactionManager;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.TransactionManager;
import quorate.impl.OuterTransaction;

/**
 * Gives each transaction of the application's managers a {@link TransactionScope}. The listener is no bean, because
 * Spring Boot adds those only to the managers that it creates itself.
 */
final class TransactionManagers implements BeanPostProcessor, SmartInitializingSingleton {
    private static final TransactionExecutionListener LISTENER = new TransactionExecutionListener() {
        @Override
        public void afterBegin(TransactionExecution transaction, Throwable failure) {
            if (failure == null) {
                TransactionScope.ofThisThread();
            }
        }
    };

    private final ConfigurableListableBeanFactory beans;

    TransactionManagers(ConfigurableListableBeanFactory beans) {
        this.beans = beans;
        OuterTransaction.findWith(TransactionScope::ofThisThread);
    }

    @Override
    public Object postProcessBeforeInitialization(Object bean, String name) {
        listenTo(bean);
        return bean;
    }

    /** Finds the managers of a parent context, and those that were created before this post-processor. */
    @Override
    public void afterSingletonsInstantiated() {
        Stream.of(BeanFactoryUtils.beanNamesForTypeIncludingAncestors(beans, TransactionManager.class, false, false))
                // A lazy one stays lazy.
                .filter(name -> !beans.containsBeanDefinition(name) || beans.containsSingleton(name))
                .forEach(name -> listenTo(beans.getBean(name)));
    }

    private static void listenTo(Object bean) {
        if (bean instanceof ConfigurableTransactionManager manager
                && !manager.getTransactionExecutionListeners().contains(LISTENER)) {
            manager.addListener(LISTENER);
        }
    }
}
