package differential;

import java.util.List;
import java.util.function.Predicate;
import java.util.regex.Pattern;

/** The differences that do not count. Each names the first cell of its row in KAFKA.md, which a test checks. */
final class KnownDifferences {
/** If {@code changesState} is false, the sequence continues after the difference. */
record Rule(String situation, Pattern signature, Predicate<Finding> condition, boolean changesState) {}

private static final List<Rule> RULES = List.of(
harmless("The text of an error", ".*(rrorMessage|statusDetail).*", finding -> true),
harmless("Another client replaces a static member of a classic group", "Describe.* /groups/members/clientId", finding -> true),
harmless("The first assignment in a new share group", "ShareGroupHeartbeat /heartbeatIntervalMs", finding -> finding.mismatch().milena().asInt() == 500));

private KnownDifferences() {}

private static Rule harmless(String situation, String signature, Predicate<Finding> condition) { return new Rule(situation, Pattern.compile(signature), condition, false); }

private static Rule diverging(String situation, String signature, Predicate<Finding> condition) { return new Rule(situation, Pattern.compile(signature), condition, true); }

/** The rule that describes the finding, or null. */
static Rule find(Finding finding) {
String signature = finding.signature();
return RULES.stream().filter(rule -> rule.signature.matcher(signature).matches() && rule.condition.test(finding)).findFirst().orElse(null);
}
}
