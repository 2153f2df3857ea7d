import path from 'node:path';
import { parseDocument } from 'yaml';
import { withSettingLine } from '../../../coordinator/config/checks/setting-lines.ts';
import { resolveRunFile } from '../../../coordinator/config/run-file.ts';
import { readSource } from '../../../coordinator/config/source-file.ts';
import { savePreparation, saveTrained } from '../../../coordinator/run/checkpoints/save-model.ts';
import { keyWarnings } from '../../../coordinator/run/prepare/key-warnings.ts';
import { withTrained } from '../../../coordinator/run/prepare/parameters.ts';
import { unitOf } from '../../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { makeFolder } from '../../../util/files.ts';
import { combineSeeds } from '../../simulate/core/random.ts';
import { trainWorld } from '../../simulate/simulation.ts';
import type { CurvePoint, WorldOutcome } from '../../simulate/world/description.ts';
import { type LearningWorld, membersOf } from '../../simulate/world-file.ts';
import { openLearning } from './open-learning.ts';
import { surroundingsOf } from './world-surroundings.ts';

/** The default heartbeat timeout of a real host. */
const HEARTBEAT_TIMEOUT_MS = 15_000;

/** Trains a real model with simulated islands and links. @param out folder for the trained model */
export async function trainInWorld(
  world: LearningWorld,
  file: string,
  out: string | undefined,
  {
    notify,
    onEvaluation,
    signal,
  }: {
    readonly notify: (message: string) => void;
    readonly onEvaluation: ((point: CurvePoint) => void) | undefined;
    /** Returns the signal that stops the run. Called once, after the data is prepared. */
    readonly signal?: () => AbortSignal;
  },
): Promise<WorldOutcome> {
  const { islands, ...around } = surroundingsOf(world);
  const names = world.islands.flatMap((group) => membersOf(group).map(({ name }) => name));
  const { job: written, folder, source, isMeasured } = jobOf(world.train, file, names.length);
  const job = world.seed === 0 ? written : { ...written, seed: combineSeeds(world.seed, written.seed) };
  const opening = openLearning(job, folder, names, world.dealing, HEARTBEAT_TIMEOUT_MS);
  const { learning, run, measured, prepared, close } = await (typeof world.train === 'string'
    ? withSettingLine(path.resolve(path.dirname(file), world.train), opening)
    : withSettingLine(file, opening, ['train']));
  for (const notice of [...prepared.notices, ...keyWarnings(source, prepared, 'simulation')]) notify(notice);
  const { dealing } = world;
  if (dealing?.kind === 'by')
    notify(
      `rows are partitioned by ${dealing.column}, which is also a model input here; real sites may not have this column`,
    );
  try {
    const more = { ...run.more, ...(isMeasured && { measured }) };
    const description = { ...around, run: { ...run, more }, islands: islands(run.tokensPerStep) };
    const outcome = await trainWorld(description, learning, {
      ...(signal === undefined ? {} : { signal: signal() }),
      ...(onEvaluation === undefined ? {} : { onMeasured: onEvaluation }),
    });
    if (out !== undefined) {
      makeFolder(out);
      savePreparation(out, prepared);
      saveTrained(out, prepared, withTrained(prepared, learning.parameters()));
    }
    return { ...outcome, unit: unitOf(job) };
  } finally {
    await close();
  }
}

/** Resolves the world's `train` entry with its number of islands. Relative paths start at the file that has them. */
function jobOf(
  train: LearningWorld['train'],
  file: string,
  islands: number,
): { job: Job; folder: string; source: string; isMeasured: boolean } {
  const place = typeof train === 'string' ? path.resolve(path.dirname(file), train) : path.resolve(file);
  const folder = path.dirname(place);
  if (typeof train !== 'string')
    return {
      job: overlappingIfSet(resolveRunFile(JSON.stringify({ ...train, islands }), `${file}, train`, folder), train),
      folder,
      source: JSON.stringify(train),
      isMeasured: isScheduleSet(train),
    };
  const source = readSource(place, {
    code: 'HELIO-1001',
    what: 'run file',
    where: 'Check the `train` path in the world file.',
  });
  const job = resolveRunFile(source, place, folder);
  const own = parseDocument(source).toJS({ maxAliasCount: 50 }) as object;
  const resized = job.islands === islands ? job : resolveRunFile(JSON.stringify({ ...own, islands }), place, folder);
  return { job: overlappingIfSet(resized, own), folder, source, isMeasured: isScheduleSet(own) };
}

/** By default a simulation trains the same model as a short `heliotrope train`, whatever speeds and links it assumes. */
function overlappingIfSet(job: Job, written: WrittenOuter): Job {
  const isSet = written.outer?.adaptiveOverlap === true || isScheduleSet(written);
  if (job.outer.adaptiveOverlap !== true || isSet) return job;
  return { ...job, outer: { ...job.outer, adaptiveOverlap: false } };
}

interface WrittenOuter {
  readonly outer?: { readonly adaptiveOverlap?: unknown; readonly schedule?: unknown; readonly maxTrafficGB?: unknown };
}

/** Only the measured schedule keeps a traffic cap. */
const isScheduleSet = ({ outer }: WrittenOuter): boolean =>
  outer?.schedule === 'measured' || outer?.maxTrafficGB !== undefined;
