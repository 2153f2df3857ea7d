import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setImmediate } from 'node:timers/promises';
import { expect, it, onTestFinished } from 'vitest';
import { CheckFiles, REPLICA_MARK } from '../../../../../src/coordinator/run/verification/steps/check-files.ts';
import { findingSchema, type StepFindings } from '../../../../../src/coordinator/run/verification/steps/finding.ts';
import type { SampledModel } from '../../../../../src/coordinator/run/verification/steps/sampled-model.ts';
import { StepTrail } from '../../../../../src/coordinator/run/verification/steps/step-trail.ts';
import { StepVerifier } from '../../../../../src/coordinator/run/verification/steps/step-verifier.ts';
import type { StepChecksHost } from '../../../../../src/coordinator/server/work-checks.ts';
import {
  type AnswerPart,
  encodeSample,
  stepChecksIslandSchemas,
} from '../../../../../src/exchange/protocol/step-checks.ts';
import { writeFileAtomic } from '../../../../../src/util/files.ts';

const ISLAND = { island: 'odd', key: 'key', invitation: 'rented', shard: 0 };

function emptyFiles(isReplica = false) {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-checks-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  if (isReplica) writeFileAtomic(path.join(folder, REPLICA_MARK), '');
  return new CheckFiles(folder);
}

/** A verifier that challenges every step of its one island. After a restart with `findings`, the island is away. */
function joined(findings: StepFindings['islands'] = {}, files = emptyFiles(), nowS = () => 0) {
  const sample = new Float32Array(4);
  const model = {
    ...{ terms: { runSteps: 100, answerBytes: 16 }, tokensPerStep: 256, maxAnswerBytes: 16 },
    // As after a crash of the host, when a round may have any number of earlier steps.
    newTrail: () => new StepTrail({ isOneStep: () => true, maxTokensPerStep: 256 }, true),
    sampleVersion: async () => ({ runStep: 0, sample, secret: sample }),
    objectionTo: () => undefined,
    storedOf: () => undefined,
  } as unknown as SampledModel;
  let kept: StepFindings | undefined;
  const notices: string[] = [];
  const verifier = new StepVerifier({
    ...{ model, files, restorePoints: undefined, findings },
    ...{ check: async () => ({ outcome: 'passed' }), rest: async () => {} },
    ...{ chanceOf: () => 0.1, random: () => 0, nowS, say: (text: string) => void notices.push(text) },
    keep(findings) {
      kept = findings;
    },
  });
  verifier.attach({ send() {}, mergedTokens: async () => new Map() } as unknown as StepChecksHost);
  if (findings.key === undefined) verifier.onJoined(ISLAND);
  const hash = '0'.repeat(64);
  const commit = (first: number, fields: object): void => {
    const step = {
      ...{ kind: 'step', version: 0, roundSteps: first, place: first, dataLead: 0, tokens: 256, ...fields },
      ...{ engine: 'embedded', precision: 'float32', base: 'none' },
      ...{ weights: hash, gradients: hash, sample: encodeSample(sample) },
    };
    const message = { kind: 'commitments', log: '0'.repeat(16), first, entries: [step] };
    verifier.onCommitments('odd', stepChecksIslandSchemas[0].parse(message));
  };
  return { verifier, files, notices, commit, finding: () => findingSchema.parse(kept!.islands.key) };
}

it('saves findings that can be read again, whatever numbers an island commits to', async () => {
  const { verifier, commit, finding } = joined();
  commit(0, { roundSteps: Number.MAX_SAFE_INTEGER, tokens: Number.MAX_SAFE_INTEGER });
  await verifier.close();
  expect(finding().account!.open).toMatchObject([{ forfeitTokens: 2 * 256 }]);
});

it('challenges no step after its last checks, unless the run trains on', async () => {
  const { verifier, commit, finding } = joined();
  await verifier.finish();
  commit(0, {});
  expect(finding().pending).toBe(0);
  await verifier.onPlace('odd', { version: 0, runStep: 0 });
  commit(1, {});
  expect(finding().pending).toBe(1);
});

it('gives an island time to reconnect and answer if the host restarts before its last checks', async () => {
  const before = joined();
  before.commit(0, {});
  let nowS = 0;
  const { verifier, finding } = joined({ key: before.finding() }, before.files, () => nowS);
  const finished = verifier.finish();
  expect(await Promise.race([finished, setImmediate('waiting')])).toBe('waiting');
  nowS = 150;
  await finished;
  expect(finding().account).toMatchObject({ open: [], forfeitedTokens: 512 });
});

// A lost answer costs twice the steps between challenges: one step at first, then three.
it.each([
  { event: 'a restart', hasFiles: true, payableTokens: 2048, said: [/not paid for 512/, /not paid for 1,536/] },
  {
    event: 'a failover that copied no challenge',
    hasFiles: false,
    payableTokens: 4096,
    said: [/paid unchecked: .* 2 pending checks/],
  },
])('pays $payableTokens of 4096 tokens if two answers are gone after $event', async ({ hasFiles, ...expected }) => {
  const before = joined();
  before.commit(0, {});
  before.commit(1, {});
  before.verifier.onMerged([{ ...ISLAND, steps: 16, tokens: 4096 }]);
  const { verifier, finding, notices } = joined({ key: before.finding() }, hasFiles ? before.files : emptyFiles());
  verifier.onJoined(ISLAND);
  for (const { id } of before.finding().account!.open) verifier.onUnanswerable('odd', id);
  await verifier.finish();
  expect(finding()).toMatchObject({ pending: 0, payableTokens: expected.payableTokens });
  expect(notices).toEqual(expected.said.map((text) => expect.stringMatching(text)));
});

it('makes the pending checks after a failover, and excuses only an answer that the failed host may have had', async () => {
  const before = joined();
  for (const step of [0, 1, 2]) before.commit(step, {});
  before.verifier.onMerged([{ ...ISLAND, steps: 16, tokens: 4096 }]);
  const finding = before.finding();
  const [copied, resent, deleted] = finding.account!.open;
  const [files, answer] = [emptyFiles(true), new Uint8Array(16)];
  for (const { id } of finding.account!.open) files.write(before.files.read({ key: 'key', id })!);
  await files.writePart({ key: 'key', id: copied!.id }, 0, answer, 16);
  copied!.isAnswered = deleted!.isAnswered = true;

  const after = joined({ key: finding }, files);
  after.verifier.onJoined(ISLAND);
  await after.verifier.onAnswerPart('odd', { id: resent!.id, index: 0, bytes: 16 } as AnswerPart, answer);
  after.verifier.onUnanswerable('odd', deleted!.id);
  await expect.poll(after.finding).toMatchObject({ stood: 2, pending: 0, forfeitedTokens: 0 });
  after.commit(3, {});
  after.verifier.onUnanswerable('odd', after.finding().account!.open[0]!.id);
  expect(after.finding().account!.lost!.tokens).toBeGreaterThan(0);
  expect(files.isReplica).toBe(false);
});
