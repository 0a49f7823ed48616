package example;

import org.springframework.kafka.annotation.BackOff;
import org.springframework.kafka.annotation.DltHandler;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.annotation.RetryableTopic;
import org.springframework.stereotype.Component;

/** A failed order waits in orders-retry, so it does not block later ones. After three attempts, it goes to orders-dlt. */
@Component
public class OrderListener {
    private final Warehouse warehouse;

    OrderListener(Warehouse warehouse) {
        this.warehouse = warehouse;
    }

    @RetryableTopic(attempts = "3", backOff = @BackOff(delay = 500))
    @KafkaListener(topics = "orders")
    public void onOrder(String order) {
        warehouse.ship(order);
    }

    @DltHandler
    public void onDeadLetter(String order) {
        warehouse.cancel(order);
    }
}
