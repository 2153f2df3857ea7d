import { z } from 'zod';
import { islandLocationSchema } from '../../exchange/protocol/location.ts';
import { aliasesOf } from '../../util/aliases.ts';
import { WORLD_AVERAGE_G_PER_KWH } from '../../util/carbon.ts';
import { HelioError } from '../../util/errors.ts';
import { parseYaml } from '../../util/formats/yaml-document.ts';
import { checkHome, homeSchema, type SimulatedSite } from './homes/homes-file.ts';
import type { Partitioning } from './learning/partition.ts';

/** Schema and validation of `world.yaml`: islands, their links and homes, and the run that they train. */

const rate = z.number().positive().max(1e9);
const packetLoss = z
  .number()
  .min(0)
  .max(0.2)
  .default(0)
  .describe('Packet loss rate: 0.01 is 1 %. Loss limits the throughput of each TCP connection.');
const amount = z.number().positive().max(1e15);

/** Default throughput in worlds that train a model, where timing is often not of interest. */
const DEFAULT_TOKENS_PER_S = 1_000;

const groupSchema = z.strictObject({
  name: z
    .string()
    .regex(/^[A-Za-z0-9._-]{1,60}$/)
    .describe(
      'Group name: letters, digits, dots, underscores and dashes. With several islands, each gets a numeric suffix.',
    ),
  count: z.int().min(1).max(1_000_000).default(1).describe('Number of identical islands in the group.'),
  tokensPerS: amount
    .optional()
    .describe(
      'Training throughput of each island, in tokens or examples per second. `heliotrope train --dry-run` measures it. Required with `run`; defaults to 1,000 with `train`.',
    ),
  uplinkMbitPerS: rate.default(1_000),
  downlinkMbitPerS: rate.optional().describe('Download bandwidth. Defaults to the upload bandwidth.'),
  roundTripMs: z
    .number()
    .min(0)
    .max(60_000)
    .default(80)
    .describe('Round-trip time to the coordinator, or to the group’s relay.'),
  packetLoss,
  sharedLink: z.boolean().default(false).describe('Whether all islands of the group share one link.'),
  relay: z
    .strictObject({
      uplinkMbitPerS: rate,
      downlinkMbitPerS: rate.optional().describe('Download bandwidth. Defaults to the upload bandwidth.'),
      roundTripMs: z
        .number()
        .min(0)
        .max(60_000)
        .default(80)
        .describe('Round-trip time from the relay to the coordinator.'),
      packetLoss,
    })
    .optional()
    .describe('A relay for the group, and its link to the coordinator. The islands’ own links then lead to the relay.'),
  isReached: z
    .boolean()
    .optional()
    .describe(
      'With `topology: butterfly`: whether the islands accept connections from other islands. Defaults to true, except for homes (behind NAT) and islands behind a relay.',
    ),
  failsEveryH: z
    .number()
    .positive()
    .max(1e6)
    .optional()
    .describe('Mean time between failures of the machine or its link, in hours. By default, islands never fail.'),
  backAfterMin: z.number().min(0).max(1e6).default(5).describe('Downtime after a failure, in minutes.'),
  location: z
    .strictObject(islandLocationSchema.omit({ withinKm: true }).shape)
    .optional()
    .describe('Position on the map that --out writes. Only for groups without a home.'),
  powerW: z.number().min(0).max(1e9).optional().describe('Power draw while training. Only for groups without a home.'),
  dollarsPerHour: z
    .number()
    .min(0)
    .max(1e9)
    .optional()
    .describe('Cost of each island per hour of the run, such as rent or electricity.'),
  gCO2ePerKWh: z
    .number()
    .min(0)
    .max(10_000)
    .default(WORLD_AVERAGE_G_PER_KWH)
    .describe('Carbon intensity of the electricity. Only for groups without a home.'),
  home: homeSchema
    .omit({ name: true })
    .optional()
    .describe(
      'A simulated home, as in a homes file. Its energy policy decides when the island trains. Each island of the group gets different clouds.',
    ),
  skies: z
    .int()
    .min(1)
    .max(1_000)
    .optional()
    .describe(
      'Number of cloud patterns that the group’s homes share. For very large groups with `sampling`; homes are then simulated in hourly steps.',
    ),
});

const partitionSchema = z.union([
  z.literal('iid').describe('Equal random parts.'),
  z.strictObject({
    shards: z.int().min(1).max(1_000).describe('Label-sorted shards per client. With 2, most clients see two labels.'),
  }),
  z.strictObject({
    dirichlet: z
      .number()
      .min(0.001)
      .max(1e6)
      .describe('Dirichlet concentration α. A smaller α gives each client fewer labels.'),
  }),
  z.strictObject({ by: z.string().min(1).describe('Column name. Rows with the same value go to the same client.') }),
]);

export const worldSchema = z.strictObject({
  seed: z
    .int()
    .min(0)
    .max(2 ** 31 - 1)
    .default(0)
    .describe('Random seed for clouds, grids, failures and sampling. `--seed` overrides it.'),
  from: z.iso
    .datetime({ precision: -1, error: 'expected a UTC date and time, such as 2026-06-15T00:00Z' })
    .default('2026-06-20T00:00Z')
    .describe('Start of simulated time.'),
  run: z
    .strictObject({
      parameters: amount.min(1).describe('Number of model parameters.'),
      steps: z.int().min(1).max(10_000_000).describe('Inner steps per island, like stop.steps in a run file.'),
      days: z.number().positive().max(3_650).optional().describe('Time limit of the run, in simulated days.'),
      tokensPerStep: amount.describe('Tokens per inner step of one island.'),
      outer: z.record(z.string(), z.json()).default({}).describe('Outer settings, as in a run file.'),
      leaseS: z.number().min(1).max(3_600).default(15),
    })
    .optional()
    .describe('A run that simulates only time, network traffic and energy. No model is trained.'),
  train: z
    .union([z.string().min(1), z.record(z.string(), z.json())])
    .optional()
    .describe('Alternative to `run`: the path or inline contents of a run file. Its model is actually trained.'),
  deal: partitionSchema
    .optional()
    .describe(
      'How the data of `train` are partitioned among the islands. Defaults to contiguous shards, as in a real run.',
    ),
  clients: z
    .int()
    .min(1)
    .max(10_000)
    .optional()
    .describe('Alternative to `islands`: this many identical islands that are always available.'),
  host: z
    .strictObject({ uplinkMbitPerS: rate.default(1_000), downlinkMbitPerS: rate.default(1_000) })
    .prefault({})
    .describe('Bandwidth of the coordinator.'),
  islands: z.array(groupSchema).min(1).max(100).optional(),
});
export type WorldGroup = z.output<typeof groupSchema> & { readonly tokensPerS: number };
type Described = Omit<z.output<typeof worldSchema>, 'run' | 'train' | 'deal' | 'clients' | 'islands'> & {
  readonly islands: readonly WorldGroup[];
};
/** A world that simulates only time and links. A {@link LearningWorld} also trains a model. */
export type WorldFile = Described & { readonly run: NonNullable<z.output<typeof worldSchema>['run']> };
export type LearningWorld = Described & {
  readonly train: string | Readonly<Record<string, unknown>>;
  readonly dealing: Partitioning | undefined;
};

/** @throws HelioError HELIO-1011 with the position of the error or the conflicting settings */
export function parseWorld(source: string, file: string): WorldFile | LearningWorld {
  const { run, train, deal, clients, ...read } = parseYaml(source, {
    file,
    schema: worldSchema,
    code: 'HELIO-1011',
    published: 'schema/world.schema.json',
    aliases: aliasesOf('world file'),
  });
  const refuse = (what: string, remedy: string): never => {
    throw new HelioError('HELIO-1011', `${file}: ${what}`, remedy);
  };
  if (clients === undefined && read.islands === undefined)
    refuse('no islands are defined.', 'Add islands, or clients: 100. See examples/worlds/street.yaml.');
  if (clients !== undefined && read.islands !== undefined)
    refuse(
      'both clients and islands are set.',
      'Remove one of them: clients: 100 is shorthand for 100 identical islands.',
    );
  const islands = (read.islands ?? [identicalGroup(clients!)]).map(({ tokensPerS, ...group }) => {
    if (tokensPerS === undefined && train === undefined && clients !== undefined)
      refuse('clients requires train.', 'Use train instead of run, or list islands with tokensPerS.');
    if (tokensPerS === undefined && train === undefined)
      refuse(
        `${group.name} has no tokensPerS.`,
        'Set its training throughput: `heliotrope train --dry-run` measures it.',
      );
    return { ...group, tokensPerS: tokensPerS ?? DEFAULT_TOKENS_PER_S };
  });
  const world = { ...read, islands };
  const names = new Set<string>();
  for (const [i, group] of world.islands.entries()) {
    if (world.islands.findIndex(({ name }) => name === group.name) < i)
      refuse(`two groups are called ${group.name}.`, 'Give each group a unique name.');
    if (group.home !== undefined) checkHome({ ...group.home, name: group.name }, file);
    for (const { name } of membersOf(group)) {
      if (names.has(name)) refuse(`two islands are called ${name}.`, 'Give each group a unique name.');
      names.add(name);
    }
  }
  if (train !== undefined && run === undefined) return { ...world, train, dealing: partitioningOf(deal) };
  if (run === undefined || train !== undefined)
    return refuse(
      'exactly one of run and train must be set.',
      'Use run to simulate only time and energy, or train to train the model of a run file.',
    );
  if (deal !== undefined) refuse('partition requires train.', 'Use train instead of run, or remove partition.');
  checkGroups(world, run, refuse);
  if (run.outer.topology === 'butterfly') checkReach(world.islands, refuse);
  checkCrowd(world.islands, run.outer, refuse);
  const steps = trainingOf(names.size, run.outer) * run.steps;
  if (steps > MAX_STEPS)
    refuse(
      `${names.size} islands with ${run.steps} steps total ${(steps / 1e6).toFixed(0)} million steps; ${MAX_STEPS / 1e6} million at most.`,
      'Use fewer, larger steps: lower run.steps and raise run.tokensPerStep.',
    );
  return { ...world, run };
}

/** Number of islands that train at the same time. */
function trainingOf(islands: number, { sampling }: WorldFile['run']['outer']): number {
  // These settings are not parsed yet, so the fraction may have either of its names.
  const { sites, share = 1, fraction = share } = (sampling ?? {}) as Readonly<Record<string, number | undefined>>;
  return Math.min(islands, typeof sites === 'number' ? sites : fraction * islands);
}

type Refuse = (what: string, remedy: string) => never;
const HOURS_A_MONTH = 30 * 24;

/** Rejects values that are valid alone but inconsistent together. */
function checkGroups({ islands: groups, host }: Described, run: WorldFile['run'], refuse: Refuse): void {
  const islands = groups.reduce((sum, { count }) => sum + count, 0);
  const { sampling, quorum } = run.outer as {
    readonly sampling?: { readonly sites?: number };
    readonly quorum?: number;
  };
  for (const [name, wanted] of [
    ['sampling.sites', sampling?.sites],
    ['quorum', quorum],
  ] as const)
    if (typeof wanted === 'number' && wanted > islands)
      refuse(
        `run.outer.${name} is ${wanted}, but there are only ${islands} islands.`,
        `Set it to ${islands} or less, or add islands.`,
      );
  for (const group of groups) {
    const { name, tokensPerS, failsEveryH, backAfterMin, home, powerW } = group;
    const stepHours = run.tokensPerStep / tokensPerS / 3_600;
    const modelHours = downloadHours(run.parameters, group, host);
    if (modelHours > HOURS_A_MONTH)
      refuse(
        `${name} needs ${(modelHours / 24).toFixed(0)} days to download the model.`,
        'Lower run.parameters, or raise the group’s downlinkMbitPerS and the host’s uplinkMbitPerS.',
      );
    if (failsEveryH !== undefined && failsEveryH < modelHours + stepHours)
      refuse(
        `${name} fails every ${failsEveryH} hours, and needs ${Number((modelHours + stepHours).toPrecision(2))} hours to download the model and take a step.`,
        'Raise failsEveryH, or use a smaller model, smaller steps or faster links.',
      );
    if (stepHours > HOURS_A_MONTH)
      refuse(
        `one step of ${name} takes ${(stepHours / 24).toFixed(0)} days.`,
        'Lower run.tokensPerStep or raise tokensPerS.',
      );
    if (failsEveryH !== undefined && backAfterMin >= 60 * failsEveryH)
      refuse(
        `${name} fails every ${failsEveryH} hours, and is down for ${backAfterMin} minutes each time.`,
        'Set backAfterMin below the time between failures.',
      );
    if (home !== undefined && group.location !== undefined)
      refuse(`${name} has a home and a location.`, 'Remove location: the home has its own.');
    if (home !== undefined && powerW !== undefined)
      refuse(`${name} has a home and powerW.`, 'Remove powerW: home.machine sets the power draw.');
  }
}

/** Whether a group's islands accept connections from other islands. */
export const isReached = ({ isReached: explicit, home, relay }: WorldGroup): boolean =>
  explicit ?? (home === undefined && relay === undefined);

/** The butterfly topology needs at least two reachable islands. */
function checkReach(groups: readonly WorldGroup[], refuse: Refuse): void {
  const behind = groups.find((group) => group.relay !== undefined && isReached(group));
  if (behind !== undefined)
    refuse(
      `${behind.name} has reachable: true, but islands behind a relay cannot be reached directly.`,
      'Remove relay or reachable.',
    );
  const reached = groups.reduce((sum, group) => sum + (isReached(group) ? group.count : 0), 0);
  if (reached < 2)
    refuse(
      `run.outer.topology is butterfly, but ${reached} islands are reachable; at least 2 are needed.`,
      'Remove topology, or set reachable: true, for example for homes with port forwarding.',
    );
}

/** Time to download the model over the slowest link on the path. */
function downloadHours(parameters: number, group: WorldGroup, host: Described['host']): number {
  const links = [group, ...(group.relay === undefined ? [] : [group.relay])];
  const rates = links.map(({ uplinkMbitPerS, downlinkMbitPerS }) => downlinkMbitPerS ?? uplinkMbitPerS);
  return (32 * parameters) / (1e6 * Math.min(...rates, host.uplinkMbitPerS)) / 3_600;
}

const MAX_INDIVIDUAL_ISLANDS = 10_000;

/** Checks that large groups set `skies` (shared weather patterns), which requires homes and client sampling. */
function checkCrowd(groups: readonly WorldGroup[], { sampling }: WorldFile['run']['outer'], refuse: Refuse): void {
  for (const { name, count, skies, home, failsEveryH } of groups) {
    if (skies === undefined) {
      if (count > MAX_INDIVIDUAL_ISLANDS)
        refuse(
          `${name} has ${count} individually simulated islands; the limit is ${MAX_INDIVIDUAL_ISLANDS}.`,
          'Use fewer islands, or set `weatherPatterns: 8` on the homes and `sampling` on the run.',
        );
      continue;
    }
    if (home === undefined)
      refuse(`${name} has weatherPatterns but no home.`, 'Add a home, or remove weatherPatterns.');
    if (sampling === undefined)
      refuse(
        `${name} has weatherPatterns, which requires sampling.`,
        'Set run.outer.sampling, such as { sites: 200 }, or remove weatherPatterns.',
      );
    if (failsEveryH !== undefined)
      refuse(`${name} has weatherPatterns and failsEveryH, which cannot be combined.`, 'Remove one of them.');
  }
}

/** The default world for a run file: identical islands. */
export const worldOf = (train: string, islands: number): LearningWorld => ({
  ...worldSchema.parse({}),
  islands: [{ ...identicalGroup(islands), tokensPerS: DEFAULT_TOKENS_PER_S }],
  train,
  dealing: undefined,
});

/** Names islands as `heliotrope train` does, so that they draw the same batches. */
const identicalGroup = (count: number) => groupSchema.parse({ name: count === 1 ? 'island-1' : 'island', count });

function partitioningOf(deal: z.output<typeof partitionSchema> | undefined): Partitioning | undefined {
  if (deal === undefined) return undefined;
  if (deal === 'iid') return { kind: 'iid' };
  if ('shards' in deal) return { kind: 'shards', each: deal.shards };
  return 'dirichlet' in deal ? { kind: 'dirichlet', alpha: deal.dirichlet } : { kind: 'by', column: deal.by };
}

/** Limits a simulation to a few minutes of CPU time. */
const MAX_STEPS = 20e6;

/** A group's islands, each with its name and cloud seed. */
export const membersOf = ({
  name,
  count,
  home,
  skies,
}: WorldGroup): readonly { name: string; home: SimulatedSite | undefined }[] => {
  const under = (sky: number, own: string) => home && { ...home, name: own, seed: (home.seed + sky) % 2 ** 31 };
  const shared = Array.from({ length: skies ?? 0 }, (_, sky) => under(sky, name));
  return Array.from({ length: count }, (_, i) => {
    const own = count === 1 ? name : `${name}-${i + 1}`;
    return { name: own, home: skies === undefined ? under(i, own) : shared[i % skies] };
  });
};
