package milena.testing;

import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;

/** Extracts this machine's binary from the jar, once for each JVM. */
final class Binary {
    /** Selects the directory, for machines on which java.io.tmpdir does not allow programs to run. */
    static final String DIRECTORY_PROPERTY = "milena.binary.dir";

    private static Path extracted;

    private Binary() {}

    static synchronized Path path() {
        if (extracted == null) {
            extracted = extract();
        }
        return extracted;
    }

    private static String platform() {
        String os = System.getProperty("os.name");
        String arch = System.getProperty("os.arch");
        return os.replace("Linux", "linux").replace("Mac OS X", "darwin")
                + "-" + arch.replace("x86_64", "amd64").replace("aarch64", "arm64");
    }

    private static Path extract() {
        Path parent = Path.of(System.getProperty(DIRECTORY_PROPERTY, System.getProperty("java.io.tmpdir")));
        try (InputStream content = Binary.class.getResourceAsStream("bin/" + platform())) {
            if (content == null) {
                throw new MilenaException("this jar has no binary for " + platform());
            }
            // Only the owner can write to this directory, so no other user can replace the program.
            Path directory = Files.createTempDirectory(parent, "milena-binary-");
            Path binary = directory.resolve("milena").toAbsolutePath();
            directory.toFile().deleteOnExit();
            binary.toFile().deleteOnExit();
            Files.copy(content, binary);
            return Files.setPosixFilePermissions(binary, PosixFilePermissions.fromString("rwx------"));
        } catch (IOException error) {
            throw new MilenaException("cannot extract the binary to " + parent + ": " + error, error);
        }
    }
}
