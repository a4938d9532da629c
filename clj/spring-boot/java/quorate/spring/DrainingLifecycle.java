package quorate.spring;

import java.lang.reflect.Modifier;
import java.util.Set;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.context.LifecycleProcessor;
import org.springframework.context.support.AbstractApplicationContext;

/**
 * Makes the context wait for the running jobs before it stops any bean. Only its {@link LifecycleProcessor} sees every
 * way to stop: pausing and stopping publish no event beforehand, a listener that throws keeps the event of closing from
 * the later ones, and no phase stops before the default one, which the jobs' beans may have.
 */
record DrainingLifecycle(ObjectProvider<JobWorkers> workers) implements BeanPostProcessor {
    private static final Set<String> STOPPING = Set.of("stop", "onPause", "onClose");
    private static final ScopedValue<DrainingLifecycle> CALLED = ScopedValue.newInstance();

    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
        if (!name.equals(AbstractApplicationContext.LIFECYCLE_PROCESSOR_BEAN_NAME)) {
            return bean;
        }
        ProxyFactory proxy = new ProxyFactory(bean);
        // The application may inject the processor by its class.
        proxy.setProxyTargetClass(!Modifier.isFinal(bean.getClass().getModifiers()));
        proxy.addAdvice((MethodInterceptor) this::intercept);
        return proxy.getProxy();
    }

    private Object intercept(MethodInvocation call) throws Throwable {
        String method = call.getMethod().getName();
        // The processor does not recognize its proxy, and starts and stops it like any other bean.
        if (CALLED.isBound() && CALLED.get() == this && (method.equals("start") || method.equals("stop"))) {
            return null;
        }
        if (STOPPING.contains(method)) {
            workers.ifAvailable(JobWorkers::stop);
        }
        return ScopedValue.where(CALLED, this).call(call::proceed);
    }
}
