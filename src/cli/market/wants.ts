import { readSource } from '../../config/source-file.ts';
import { parseYaml } from '../../formats/yaml-document.ts';
import { parseCredits } from '../../market/core/ledger/money.ts';
import type { Hours, Wants } from '../../market/core/model/terms.ts';
import { flopPerTokenOf } from '../../market/core/model/throughput.ts';
import { groupsOf, type SdlGroup, sdlSchema } from '../../market/core/sdl.ts';
import type { Preference } from '../../protocol/run-file/market.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { nextTime } from '../../util/time-of-day.ts';
import { tell } from '../common/context.ts';

/** What a tenant asks of islands, as options of a command. */
export interface Conditions {
  /** g/kWh */
  readonly maxCarbon?: number;
  /** Credits for a million tokens. */
  readonly maxPrice?: string;
  /** Tokens a second of each. */
  readonly minSpeed?: number;
  /** Mbit/s of each. */
  readonly minUplink?: number;
  /** 0 to 1 */
  readonly minReliability?: number;
  readonly region?: readonly string[];
  readonly attribute?: Readonly<Record<string, string>>;
  /** Keys of auditors. */
  readonly signedBy?: readonly string[];
  /** `22:00-06:00`, by the clocks here. */
  readonly hours?: string;
  /** File that was written for Akash: its machines are wanted. */
  readonly sdl?: string;
  readonly prefer?: Preference;
  /** Of that file. */
  readonly machines?: SdlGroup['wants'];
}

type Asked = Conditions & { readonly islands?: number };
const MOST_SDL_BYTES = 262_144;

/** The same with what its SDL asks for; what else is asked for goes before that. @throws HelioError HELIO-7001 with line and key where it is wrong */
export function withSdl<T extends Asked>(options: T): T & Asked {
  const { sdl: file, islands } = options;
  if (file === undefined) return options;
  const source = readSource(file, { code: 'HELIO-7001', what: 'SDL', where: '`heliotrope deploy akash` writes one.' });
  if (source.length > MOST_SDL_BYTES)
    throw new HelioError(
      'HELIO-7001',
      `${file} has ${source.length} letters, and an SDL has ${MOST_SDL_BYTES} at most.`,
      'Name a file that Akash would take.',
    );
  const [group, another] = groupsOf(
    parseYaml(source, { file, schema: sdlSchema, code: 'HELIO-7001', published: 'https://akash.network/docs' }),
  );
  if (group === undefined || another !== undefined)
    throw new HelioError(
      'HELIO-7001',
      `${file}: deployment has ${group === undefined ? 'nothing' : 'several services or placements'}, and a run has islands of one kind.`,
      'Keep the one in which islands train.',
    );
  if (group.leftOut.length > 0)
    tell(
      `${file}: this market cannot match these conditions, and ignores them: ${sanitized(group.leftOut.join(', '))}`,
    );
  return { ...options, islands: islands ?? group.wants.islands, machines: group.wants };
}

/** What a run file wishes, and what is asked for beside, which goes before that. */
export function withWishes<T extends Conditions>({ market }: Pick<Job, 'market'>, options: T): T & Conditions {
  const { maxPrice, ...wishes } = market ?? {};
  const given = Object.fromEntries(Object.entries(options).filter(([, value]) => value !== undefined)) as T;
  return { ...wishes, ...(maxPrice === undefined ? {} : { maxPrice: maxPrice.toFixed(6) }), ...given };
}

/** The next such hours; those that have begun, from now on. */
export function hoursOf(text: string, nowMs: number): Hours {
  const [from = '', until = ''] = text.split('-').map((time) => time.trim());
  const untilMs = nextTime('--hours', until, nowMs);
  const fromMs = nextTime('--hours', from, nowMs);
  return { fromS: Math.floor((fromMs > untilMs ? nowMs : fromMs) / 1000), untilS: Math.floor(untilMs / 1000) };
}

/** Memory that an island of ours takes, in bytes a parameter: four fifths of what `npm run bench sizes` found, so that nobody is left out who would do. */
const WHOLE_BYTES = 50;
const ADAPTER_BYTES = 11;

/** Where a run is when it rents islands. */
export interface Progress {
  /** Share of its tokens, 0 to 1. */
  readonly done: number;
  /** Islands that train already. */
  readonly others: number;
}
export const BEGINNING: Progress = { done: 0, others: 0 };

/** What a run itself asks of the machines that it rents: room for its model, and the speed that keeps its deadline. */
export function needsOf(
  { model, energy, stop }: Job,
  islands: number,
  parameters: number,
  { done, others }: Progress,
  nowMs: number,
) {
  const bytes = (model.lora === undefined ? WHOLE_BYTES : ADAPTER_BYTES) * parameters;
  const leftS = energy.plan === undefined ? 0 : (Date.parse(energy.plan.deadline) - nowMs) / 1000;
  return {
    memoryGB: Math.ceil(bytes / 1e8) / 10,
    ...(leftS > 0 && stop.tokens !== undefined
      ? { tokensPerS: (stop.tokens * (1 - done)) / (islands + others) / leftS }
      : {}),
  };
}

/** @throws HelioError HELIO-1006 where islands of strangers could not take part */
export function requireRentable({ data }: Pick<Job, 'data'>): void {
  if (data.private)
    throw new HelioError(
      'HELIO-1006',
      'The run has data.private: each island trains on data of its own, and rented ones have none.',
      'Leave data.private out, and the data are sent to the islands that you rent; or invite their owners.',
    );
}

/** What is ordered for a run: what it needs, what its file wishes, and what is asked for beside. */
export function wantsFor(
  job: Job,
  islands: number,
  parameters: number,
  options: Conditions,
  progress = BEGINNING,
): Wants {
  const needs = needsOf(job, islands, parameters, progress, Date.now());
  const wants = wantsOf(islands, parameters, withWishes(job, options));
  // An SDL may ask for less than the model takes.
  return { ...needs, ...wants, memoryGB: Math.max(needs.memoryGB, wants.memoryGB ?? 0) };
}

export const wantsOf = (
  islands: number,
  parameters: number,
  {
    maxCarbon,
    maxPrice,
    minSpeed,
    minUplink,
    minReliability,
    region,
    attribute,
    signedBy,
    hours,
    machines,
  }: Conditions,
): Wants => ({
  ...machines,
  islands,
  flopPerToken: flopPerTokenOf(parameters),
  ...(maxCarbon === undefined ? {} : { maxGPerKWh: maxCarbon }),
  ...(maxPrice === undefined ? {} : { maxPerMTokensMicro: parseCredits(maxPrice) }),
  ...(minSpeed === undefined ? {} : { tokensPerS: minSpeed }),
  ...(minUplink === undefined ? {} : { uplinkMbitPerS: minUplink }),
  ...(minReliability === undefined ? {} : { minReliability }),
  ...(region === undefined ? {} : { regions: [...region] }),
  ...(attribute === undefined ? {} : { attributes: { ...machines?.attributes, ...attribute } }),
  ...(signedBy === undefined ? {} : { signedBy: [...signedBy] }),
  ...(hours === undefined ? {} : { hours: hoursOf(hours, Date.now()) }),
});
