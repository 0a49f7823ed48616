package harness;

import org.junit.jupiter.api.extension.ConditionEvaluationResult;
import org.junit.jupiter.api.extension.ExecutionCondition;
import org.junit.jupiter.api.extension.ExtensionContext;

/** If a job is resumed or repeated, skips its tests that already have their final result. */
public final class SkipSettled implements ExecutionCondition {
    static final String REASON = "settled by an earlier run";

    @Override
    public ConditionEvaluationResult evaluateExecutionCondition(ExtensionContext context) {
        return Lane.current().isSettled.test(context.getUniqueId())
            ? ConditionEvaluationResult.disabled(REASON)
            : ConditionEvaluationResult.enabled("");
    }
}
