import { elementsOf, type ParameterArrays } from '../ml/tensor/parameters.ts';
import type { Safetensors } from '../ml/tensor/safetensors.ts';
import { layOutSafetensors, type SafetensorsLayout } from '../ml/tensor/safetensors-layout.ts';
import { LazyArrays, sourcesOf, type TensorSource } from '../ml/tensor/tensor-source.ts';
import type { TrainerState } from '../ml/training/trainer.ts';
import { HelioError } from '../util/errors.ts';
import type { Variates } from './control-variates.ts';
import type { FragmentClock } from './fragment-clock.ts';
import type { ExchangeState } from './fragment-exchange.ts';

/** Where an island keeps its files: a folder on a disk, or what a browser gives a page. */
export interface CheckpointPlace {
  /** Of all files that are there. */
  names(): Promise<readonly string[]>;
  /** Whole or not at all, piece by piece. */
  write(name: string, file: SafetensorsLayout): Promise<void>;
  /** @throws HelioError HELIO-3001 when it is damaged */
  open(name: string): Promise<Safetensors>;
  remove(name: string): Promise<void>;
}

/** What an island keeps of itself: parameters, moments, place in schedule and data, and its fragments' clocks. */
export interface IslandCheckpoint {
  readonly run: string;
  readonly checkpoint: string;
  readonly trainer: TrainerState;
  readonly clocks: readonly FragmentClock[];
  readonly exchange: ExchangeState;
  /** Names of parameters that it has promised to keep to itself; left out where there are none. */
  readonly personal?: readonly string[] | undefined;
  /** With SCAFFOLD alone. */
  readonly variates?: Variates | undefined;
}

/** Checkpoints that an island keeps: as many as a run does, and one under way. */
export const KEPT_CHECKPOINTS = 3;
const NAME = /^checkpoint-([a-z0-9-]{1,64})\.safetensors$/;

const fileOf = (checkpoint: string): string => `checkpoint-${checkpoint}.safetensors`;

/** Writes a checkpoint whole, piece by piece from where its arrays are, and forgets the oldest ones. */
export async function saveIslandCheckpoint(
  place: CheckpointPlace,
  { run, checkpoint, trainer, clocks, exchange, personal = [], variates }: IslandCheckpoint,
): Promise<void> {
  const tensors = new Map<string, TensorSource>();
  const add = (kind: string, arrays: ParameterArrays): void => {
    for (const [name, { read, shape }] of sourcesOf(arrays))
      tensors.set(`${kind}/${name}`, { shape: [elementsOf({ shape })], read });
  };
  add('parameter', trainer.parameters);
  add('moment', trainer.moments);
  const numbered = (arrays: readonly Float32Array[]) => new Map(arrays.map((array, i) => [String(i), array]));
  add('residual', numbered(exchange.residuals));
  add('memory', numbered(exchange.memories));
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
  await place.write(fileOf(checkpoint), layOutSafetensors(tensors, metadata));
  for (const old of (await checkpointsIn(place)).slice(0, -KEPT_CHECKPOINTS)) await place.remove(fileOf(old));
}

/** A checkpoint whose parameters and moments are read from its file when they are asked for. */
export interface OpenedCheckpoint extends IslandCheckpoint {
  close(): void;
}

/**
 * Opens the named checkpoint, or without a name the newest, if there is one of this run.
 *
 * @throws HelioError HELIO-3001 when it is damaged or another run's
 */
export async function openIslandCheckpoint(
  place: CheckpointPlace,
  run: string,
  name: string | null,
): Promise<OpenedCheckpoint | undefined> {
  const known = await checkpointsIn(place);
  const checkpoint = name === null ? known.at(-1) : known.find((id) => id === name);
  if (checkpoint === undefined) return undefined;
  const file = fileOf(checkpoint);
  const opened = await open(place, file);
  try {
    if (opened.metadata.run === run) return { run, checkpoint, ...contentOf(opened), close: () => opened.close() };
    throw new HelioError(
      'HELIO-3001',
      `${file} belongs to run ${opened.metadata.run ?? 'unknown'}, not to ${run}.`,
      'Give this run another --state folder.',
    );
  } catch (error) {
    opened.close();
    throw error;
  }
}

function contentOf({ metadata, tensors }: Safetensors): Omit<IslandCheckpoint, 'run' | 'checkpoint'> {
  const arrays = (kind: string): LazyArrays =>
    new LazyArrays(
      new Map(
        [...tensors].flatMap(([key, tensor]) =>
          key.startsWith(`${kind}/`) ? [[key.slice(kind.length + 1), tensor] as const] : [],
        ),
      ),
    );
  const variates = arrays('variate');
  return {
    trainer: {
      step: Number(metadata.step),
      age: Number(metadata.age),
      lossScale: Number(metadata.lossScale ?? 1),
      goodSteps: Number(metadata.goodSteps ?? 0),
      parameters: arrays('parameter'),
      moments: arrays('moment'),
    },
    clocks: JSON.parse(metadata.clocks ?? '[]') as readonly FragmentClock[],
    exchange: { residuals: [...arrays('residual').values()], memories: [...arrays('memory').values()] },
    ...(metadata.personal === undefined ? {} : { personal: JSON.parse(metadata.personal) as readonly string[] }),
    ...(variates.size === 0
      ? {}
      : { variates: { mean: variates.get('mean') ?? null, own: variates.get('own') ?? null } }),
  };
}

async function open(place: CheckpointPlace, file: string): Promise<Safetensors> {
  try {
    return await place.open(file);
  } catch (error) {
    const what = error instanceof HelioError ? error.what : `${file} cannot be read.`;
    const remedy =
      'Restore it from a copy, or delete it: the island then goes on with the run’s model and fresh moments.';
    throw new HelioError('HELIO-3001', what, remedy, { cause: error });
  }
}

/** Ids of the checkpoints that are there, oldest first. */
const checkpointsIn = async (place: CheckpointPlace): Promise<readonly string[]> =>
  (await place.names()).flatMap((file) => NAME.exec(file)?.[1] ?? []).sort();
