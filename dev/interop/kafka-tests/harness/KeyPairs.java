package harness;

import java.security.GeneralSecurityException;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;

/** Generating an RSA key costs more than most tests, so every job gets the same series of keys. */
public final class KeyPairs {
    private static final int SERIES_LENGTH = 12;
    private static final Map<String, KeyPair> GENERATED = new ConcurrentHashMap<>();

    private KeyPairs() {}

    public static KeyPair next(String algorithm) throws GeneralSecurityException {
        KeyPairGenerator generator = KeyPairGenerator.getInstance(algorithm);
        generator.initialize(algorithm.equals("EC") ? 256 : 2048);
        int index = Lane.current().keyPairsUsed.getAndIncrement() % SERIES_LENGTH;
        return GENERATED.computeIfAbsent(algorithm + index, name -> generator.generateKeyPair());
    }
}
