import { z } from 'zod';
import { elementsOf, type ParameterArrays } from '../../ml/tensor/parameters.ts';
import type { Safetensors } from '../../ml/tensor/safetensors.ts';
import { layOutSafetensors } from '../../ml/tensor/safetensors-layout.ts';
import {
  eachPiece,
  LazyArrays,
  pieceReader,
  sourcesOf,
  sourceWithin,
  type TensorSource,
} from '../../ml/tensor/tensor-source.ts';
import type { TrainerState } from '../../ml/training/trainer.ts';
import { tryParseJson } from '../../util/attempt.ts';
import { HelioError } from '../../util/errors.ts';
import { type Floats, filledLike, isStored } from '../../util/floats.ts';
import type { Say } from '../../util/notices.ts';
import type { IslandCheckpointStore } from '../core/checkpoint-store.ts';
import type { FragmentClock } from '../core/fragment-clock.ts';
import type { ExchangeState } from '../core/fragment-exchange.ts';
import type { Variates } from '../features/scaffold/control-variates.ts';

/** An island's checkpoint: parameters, optimizer state, step, fragment clocks and codec state. */
export interface IslandCheckpoint {
  readonly run: string;
  readonly checkpoint: string;
  readonly trainer: TrainerState;
  readonly clocks: readonly FragmentClock[];
  readonly exchange: ExchangeState;
  /** Names of personalized parameters, which must never leave the island. Omitted if there are none. */
  readonly personal?: readonly string[] | undefined;
  /** SCAFFOLD's control variates; absent with other strategies. */
  readonly variates?: Variates | undefined;
}

/** Checkpoints retained per island: as many as the run retains, plus one in progress. */
export const MAX_ISLAND_CHECKPOINTS = 3;
const NAME = /^checkpoint-([a-z0-9-]{1,64})\.safetensors$/;

const fileOf = (checkpoint: string): string => `checkpoint-${checkpoint}.safetensors`;

/** Writes a checkpoint atomically, streaming from the source arrays, and deletes the oldest ones. */
export async function saveIslandCheckpoint(
  store: IslandCheckpointStore,
  { run, checkpoint, trainer, clocks, exchange, personal = [], variates }: IslandCheckpoint,
): Promise<void> {
  const tensors = new Map<string, TensorSource>();
  const add = (kind: string, arrays: ParameterArrays): void => {
    for (const [name, { read, shape }] of sourcesOf(arrays))
      tensors.set(`${kind}/${name}`, { shape: [elementsOf({ shape })], read });
  };
  add('parameter', trainer.parameters);
  add('moment', trainer.moments);
  const addNumbered = (kind: string, arrays: readonly Floats[]): void => {
    for (const [i, floats] of arrays.entries()) {
      const source = sourceWithin(floats, 0, [floats.length]);
      tensors.set(`${kind}/${i}`, { shape: source.shape, read: isStored(floats) ? pieceReader(source) : source.read });
    }
  };
  addNumbered('residual', exchange.residuals);
  addNumbered('memory', exchange.memories);
  const { mean = null, own = null } = variates ?? {};
  add('variate', new Map(Object.entries({ mean, own }).flatMap(([name, c]) => (c === null ? [] : [[name, c]]))));
  const metadata = {
    run,
    checkpoint,
    step: String(trainer.step),
    age: String(trainer.age),
    lossScale: String(trainer.lossScale),
    goodSteps: String(trainer.goodSteps),
    clocks: JSON.stringify(clocks),
    ...(personal.length === 0 ? {} : { personal: JSON.stringify(personal) }),
  };
  await store.write(fileOf(checkpoint), layOutSafetensors(tensors, metadata));
  for (const old of (await checkpointsIn(store)).slice(0, -MAX_ISLAND_CHECKPOINTS)) await store.remove(fileOf(old));
}

/** A checkpoint whose parameters and optimizer state are read lazily from its file. */
export interface OpenedCheckpoint extends IslandCheckpoint {
  close(): void;
}

/**
 * Opens the named checkpoint (null: the latest), if any. Throws HELIO-3001 if it is corrupt or another run's.
 * @param globals by fragment; where one is on disk, so is the residual, which the caller then releases
 */
export async function openIslandCheckpoint(
  store: IslandCheckpointStore,
  run: string,
  name: string | null,
  globals: readonly Floats[] = [],
): Promise<OpenedCheckpoint | undefined> {
  const known = await checkpointsIn(store);
  const checkpoint = name === null ? known.at(-1) : known.find((id) => id === name);
  if (checkpoint === undefined) return undefined;
  const file = fileOf(checkpoint);
  let opened: Safetensors | undefined;
  try {
    opened = await store.open(file);
    const { close, metadata } = opened;
    if (metadata.run === run)
      return { run, checkpoint, ...contentOf(file, opened, globals), close: close.bind(opened) };
  } catch (error) {
    opened?.close();
    // A full disk, for the residuals, is no fault of the file.
    if (opened !== undefined && error instanceof HelioError && error.code !== 'HELIO-3001') throw error;
    throw new DamagedCheckpoint(error instanceof HelioError ? error.what : `${file} cannot be read.`, error);
  }
  opened.close();
  throw new HelioError(
    'HELIO-3001',
    `${file} belongs to run ${opened.metadata.run ?? 'unknown'}, not to ${run}.`,
    'Use a different --state folder for this run.',
  );
}

/**
 * Opens the named checkpoint or, if it is missing or damaged, the newest intact one.
 * @param isRequired whether the island has state that the run's model cannot replace
 * @returns undefined if no checkpoint is intact
 * @throws HelioError HELIO-3001 if a checkpoint is another run's, or if one is required and all are damaged
 */
export async function openIntactCheckpoint(
  store: IslandCheckpointStore,
  run: string,
  name: string | null,
  { globals, isRequired, say }: { globals: readonly Floats[]; isRequired: boolean; say: Say },
): Promise<OpenedCheckpoint | undefined> {
  const known = await checkpointsIn(store);
  const damaged: DamagedCheckpoint[] = [];
  const reportDamage = (replacement: string): void => {
    for (const { what } of damaged)
      say(`skipping a damaged checkpoint. ${what} Continuing from ${replacement}.`, 'damaged-checkpoint');
  };
  for (const id of new Set([...known.filter((each) => each === name), ...known.toReversed()])) {
    try {
      const opened = await openIslandCheckpoint(store, run, id, globals);
      reportDamage(`checkpoint ${id}`);
      return opened;
    } catch (error) {
      if (!(error instanceof DamagedCheckpoint)) throw error;
      damaged.push(error);
    }
  }
  if (isRequired && damaged.length > 0) throw damaged[0];
  reportDamage('the run’s model with a fresh optimizer state');
  return undefined;
}

class DamagedCheckpoint extends HelioError {
  constructor(what: string, cause: unknown) {
    const remedy =
      'Restore it from a backup, or delete it: the island then continues from the run’s model with a fresh optimizer state.';
    super('HELIO-3001', what, remedy, { cause });
  }
}

/** Safetensors metadata values are strings. */
const inJson = <T>(schema: z.ZodType<T>) => z.string().transform(tryParseJson).pipe(schema);
const amount = z.number().min(0);
/** The counters that a restored island continues from. Other fields differ between versions, and pass unchecked. */
const clockSchema = z.object({
  version: amount,
  steps: amount,
  tokens: amount,
  lease: z.object({ ranges: z.array(z.tuple([z.number(), z.number()])) }).optional(),
});
const metadataSchema = z.object({
  step: inJson(amount),
  age: inJson(amount),
  lossScale: inJson(z.number().positive()),
  goodSteps: inJson(amount),
  clocks: inJson(z.array(z.custom<FragmentClock>((clock) => clockSchema.safeParse(clock).success))),
  personal: inJson(z.array(z.string())).optional(),
});

function contentOf(
  file: string,
  { metadata, tensors }: Safetensors,
  globals: readonly Floats[],
): Omit<IslandCheckpoint, 'run' | 'checkpoint'> {
  const { data, error } = metadataSchema.safeParse(metadata);
  if (error !== undefined)
    throw new DamagedCheckpoint(
      `${file} is damaged: ${String(error.issues[0]!.path[0])} is missing or invalid.`,
      error,
    );
  const { clocks, personal, ...counters } = data;
  const arrays = (kind: string): LazyArrays =>
    new LazyArrays(
      new Map(
        [...tensors].flatMap(([key, tensor]) =>
          key.startsWith(`${kind}/`) ? [[key.slice(kind.length + 1), tensor] as const] : [],
        ),
      ),
    );
  const variates = arrays('variate');
  const residuals = [...arrays('residual').sources.values()].map((source, i) => {
    const [like, elements] = [globals[i], elementsOf(source)];
    if (like?.length !== elements) return source.read(0, elements);
    return filledLike(like, elements, (residual) => eachPiece(source, (piece, begin) => residual.set(piece, begin)));
  });
  return {
    exchange: { residuals, memories: [...arrays('memory').values()] },
    trainer: { ...counters, parameters: arrays('parameter'), moments: arrays('moment') },
    clocks,
    ...(personal === undefined ? {} : { personal }),
    ...(variates.size === 0
      ? {}
      : { variates: { mean: variates.get('mean') ?? null, own: variates.get('own') ?? null } }),
  };
}

/** Checkpoint ids, oldest first. */
const checkpointsIn = async (store: IslandCheckpointStore): Promise<readonly string[]> =>
  (await store.names()).flatMap((file) => NAME.exec(file)?.[1] ?? []).sort();
