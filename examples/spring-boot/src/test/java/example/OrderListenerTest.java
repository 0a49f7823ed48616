package example;

import static org.mockito.Mockito.doThrow;
import static org.mockito.Mockito.never;
import static org.mockito.Mockito.timeout;
import static org.mockito.Mockito.times;
import static org.mockito.Mockito.verify;

import milena.testing.EmbeddedMilena;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.test.annotation.DirtiesContext;
import org.springframework.test.context.bean.override.mockito.MockitoSpyBean;

@SpringBootTest
// This was @EmbeddedKafka(topics = "orders", partitions = 3).
@EmbeddedMilena(topics = "orders:3", bootstrapServersProperty = "spring.kafka.bootstrap-servers")
// The cluster ends with this class, so Spring must not reuse its clients for another one.
@DirtiesContext
class OrderListenerTest {
    private static final long TIMEOUT_MS = 120_000;

    @Autowired
    KafkaTemplate<String, String> kafka;

    @MockitoSpyBean
    Warehouse warehouse;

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
