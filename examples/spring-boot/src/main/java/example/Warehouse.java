package example;

import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.stereotype.Service;

/** Stands for the application's own work, which can fail. */
@Service
public class Warehouse {
    private static final Logger LOG = LoggerFactory.getLogger(Warehouse.class);

    public void ship(String order) {
        if (order.contains("unicorn")) {
            throw new IllegalStateException("unicorns are out of stock");
        }
        LOG.info("Shipped {}", order);
    }

    public void cancel(String order) {
        LOG.warn("Cancelled {}", order);
    }
}
