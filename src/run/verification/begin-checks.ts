import { randomInt } from 'node:crypto';
import { availableParallelism } from 'node:os';
import path from 'node:path';
import { HelioError } from '../../util/errors.ts';
import { issuedIn } from '../folder/invitations-file.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';
import { basisOf } from './basis.ts';
import { whyUnchecked } from './checkable.ts';
import { findingsIn, writeFindings } from './findings-file.ts';
import { RoundRepeater } from './round-recomputer.ts';
import { RunChecks } from './run-checks.ts';

export interface BegunChecks {
  readonly checks: RunChecks;
  /** @param isOver the run needs them no more */
  readonly close: (isOver: boolean) => Promise<void>;
}

/** Checks of the islands that a run pays, by the invitations that they came with. Undefined where its rounds cannot be computed again. */
export function beginChecks({
  run,
  prepared,
  folder,
  say,
}: {
  readonly run: string;
  readonly prepared: PreparedRun;
  /** Of the run. */
  readonly folder: string;
  readonly say: (sentence: string) => void;
}): BegunChecks | undefined {
  if (whyUnchecked(prepared.job, prepared.trainedCount) !== undefined) return undefined;
  const findings = findingsIn(folder);
  const basis = basisOf(prepared);
  if (findings.basis !== '' && findings.basis !== basis) {
    say('what rented islands train is not computed again any more: the run file or its data were changed since');
    return undefined;
  }
  const chances = new Map<string, number | undefined>();
  const threads = availableParallelism();
  const repeater = new RoundRepeater({ run, prepared, folder: path.join(folder, 'checks'), threads });
  const checks = new RunChecks({
    job: prepared.job,
    chanceOf(invitation) {
      if (chances.has(invitation)) return chances.get(invitation);
      // One of another host is not there. Of all others it is written down before anybody has it.
      chances.set(invitation, undefined);
      for (const { id, checked } of issuedIn(folder).values()) chances.set(id, checked);
      return chances.get(invitation);
    },
    async repeat(work, moments) {
      if (basisOf(prepared) !== basis) throw changed();
      return repeater.repeat(work, moments);
    },
    rest: () => void repeater.rest(),
    mostWaiting: Math.max(1, Math.min(4, Math.floor(WAITING_PARAMETERS / prepared.trainedCount))),
    findings: { ...findings, basis },
    keep: (findings) => writeFindings(folder, findings),
    random: () => randomInt(2 ** 40) / 2 ** 40,
    say,
  });
  return { checks, close: (isOver) => repeater.rest(isOver) };
}

/** Of all rounds that wait to be computed again: 12 bytes each, or 16. */
const WAITING_PARAMETERS = 200e6;

const changed = (): HelioError =>
  new HelioError('HELIO-1003', "The run's data were changed while it trains.", 'Bring back what it began with.');
