import { expect, it } from 'vitest';
import type { StepChecksHost } from '../../../../src/coordinator/server/work-checks.ts';
import { encodeSample, stepChecksIslandSchemas } from '../../../../src/protocol/step-checks.ts';
import type { CheckFiles } from '../../../../src/run/verification/steps/check-files.ts';
import { findingSchema, type StepFindings } from '../../../../src/run/verification/steps/finding.ts';
import type { SampledModel } from '../../../../src/run/verification/steps/sampled-model.ts';
import { StepTrail } from '../../../../src/run/verification/steps/step-trail.ts';
import { StepVerifier } from '../../../../src/run/verification/steps/step-verifier.ts';

it('saves findings that can be read again, whatever numbers an island commits to', async () => {
  const sample = new Float32Array(4);
  const model = {
    ...{ terms: { runSteps: 100, answerBytes: 16 }, tokensPerStep: 256 },
    // As after a crash of the host, when a round may have any number of earlier steps.
    newTrail: () => new StepTrail({ isOneStep: () => true, maxTokensPerStep: 256 }, true),
    objectionTo: () => undefined,
    storedOf: () => undefined,
  } as unknown as SampledModel;
  let kept: StepFindings | undefined;
  const verifier = new StepVerifier({
    ...{ model, files: { write() {} } as unknown as CheckFiles, restorePoints: undefined, findings: {} },
    ...{ check: async () => ({ outcome: 'passed' }), rest: async () => {} },
    ...{ chanceOf: () => 0.1, random: () => 0, nowS: () => 0, say() {} },
    keep(findings) {
      kept = findings;
    },
  });
  verifier.attach({ send() {} } as unknown as StepChecksHost);
  verifier.onJoined({ island: 'odd', key: 'key', invitation: 'rented', shard: 0 });
  const [huge, hash] = [Number.MAX_SAFE_INTEGER, '0'.repeat(64)];
  const step = {
    ...{ kind: 'step', version: 0, roundSteps: huge, place: 0, dataLead: 0, tokens: huge },
    ...{ engine: 'embedded', precision: 'float32', base: 'none' },
    ...{ weights: hash, gradients: hash, sample: encodeSample(sample) },
  };
  const message = { kind: 'commitments', log: '0'.repeat(16), first: 0, entries: [step] };
  verifier.onCommitments('odd', stepChecksIslandSchemas[0].parse(message));
  await verifier.close();
  expect(findingSchema.parse(kept!.islands.key).account!.open).toMatchObject([{ forfeitTokens: 2 * 256 }]);
});
