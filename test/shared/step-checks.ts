import type { WorkChecks } from '../../src/coordinator/server/work-checks.ts';

/** Verifies the islands that `isChecked` selects, and finds no fault in their work. */
export const passingChecks = (isChecked: WorkChecks['isChecked']): WorkChecks => ({
  isChecked,
  steps: {
    attach() {},
    onJoined() {},
    isExempt: () => false,
    onLeft() {},
    async onPlace() {},
    onCommitments() {},
    onUnanswerable() {},
    acceptsAnswer: () => false,
    async onAnswerPart() {},
    inspect: () => undefined,
    onMerged() {},
  },
});
