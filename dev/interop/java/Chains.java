import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.InputStreamReader;
import java.lang.reflect.InvocationTargetException;
import java.security.KeyStore;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.util.HexFormat;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509TrustManager;

/**
 * Prints the JDK's verdicts on certificate chains, using the trust manager that Apache Kafka uses by default.
 *
 * <p>An input line has four fields: whether the peer is a server, a host, the trusted certificates, and the chain. The
 * last two are concatenated DER in hexadecimal. An output line has two fields: whether the leaf matches the host, and
 * either "accepted" or the reason for the rejection. Nothing is printed before the input ends, so neither pipe blocks.
 */
public class Chains {
    public static void main(String[] arguments) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in));
        var output = new StringBuilder();
        for (String line; (line = input.readLine()) != null; ) {
            String[] fields = line.split(" ");
            X509Certificate[] chain = decode(fields[3]);
            output.append(matches(fields[1], chain[0])).append(' ');
            output.append(verdict(Boolean.parseBoolean(fields[0]), decode(fields[2]), chain)).append('\n');
        }
        System.out.print(output);
    }

    static X509Certificate[] decode(String hex) throws CertificateException {
        var bytes = new ByteArrayInputStream(HexFormat.of().parseHex(hex));
        return CertificateFactory.getInstance("X.509").generateCertificates(bytes).toArray(X509Certificate[]::new);
    }

    static String verdict(boolean isServer, X509Certificate[] trusted, X509Certificate[] chain) throws Exception {
        KeyStore store = KeyStore.getInstance("JKS");
        store.load(null, null);
        for (int i = 0; i < trusted.length; i++) {
            store.setCertificateEntry("ca" + i, trusted[i]);
        }
        var factory = TrustManagerFactory.getInstance("PKIX");
        factory.init(store);
        var manager = (X509TrustManager) factory.getTrustManagers()[0];
        try {
            if (isServer) {
                manager.checkServerTrusted(chain, "ECDHE_ECDSA");
            } else {
                manager.checkClientTrusted(chain, "EC");
            }
            return "accepted";
        } catch (CertificateException | RuntimeException e) {
            // The JDK throws a RuntimeException if two CAs permit disjoint names of certain types.
            return e.toString().replace('\n', ' ');
        }
    }

    /** The public API verifies host names only during a handshake, so this calls the class that it uses. */
    static boolean matches(String host, X509Certificate leaf) throws Exception {
        Class<?> type = Class.forName("sun.security.util.HostnameChecker");
        Object checker = type.getMethod("getInstance", byte.class).invoke(null, type.getField("TYPE_TLS").get(null));
        try {
            type.getMethod("match", String.class, X509Certificate.class).invoke(checker, host, leaf);
            return true;
        } catch (InvocationTargetException e) {
            if (e.getCause() instanceof CertificateException) {
                return false;
            }
            throw e;
        }
    }
}
