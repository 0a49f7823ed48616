package example;

import static org.mockito.Mockito.doThrow;
import static org.mockito.Mockito.never;
import static org.mockito.Mockito.timeout;
import static org.mockito.Mockito.times;
import static org.mockito.Mockito.verify;

import milena.testing.EmbeddedMilena;
import milena.testing.MilenaCluster;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.test.context.bean.override.mockito.MockitoSpyBean;

@SpringBootTest
// This was @EmbeddedKafka, with the same attributes.
@EmbeddedMilena(topics = "orders", partitions = 3)
class OrderListenerTest {
    private static final long TIMEOUT_MS = 120_000;

    @Autowired
    KafkaTemplate<String, String> kafka;

    @MockitoSpyBean
    Warehouse warehouse;

    @Test
    void anOrderIsShipped(MilenaCluster cluster) {
        kafka.send("orders", "coffee").join();
        cluster.waitUntilCaughtUp("shipping");
        verify(warehouse).ship("coffee");
    }

    @Test
    void aFailedOrderIsRetried() {
        doThrow(new IllegalStateException("try again")).doCallRealMethod().when(warehouse).ship("tea");
        kafka.send("orders", "tea");
        verify(warehouse, timeout(TIMEOUT_MS).times(2)).ship("tea");
        verify(warehouse, never()).cancel("tea");
    }

    @Test
    void anOrderThatKeepsFailingBecomesADeadLetter() {
        kafka.send("orders", "unicorn");
        verify(warehouse, timeout(TIMEOUT_MS)).cancel("unicorn");
        verify(warehouse, times(3)).ship("unicorn");
    }
}
