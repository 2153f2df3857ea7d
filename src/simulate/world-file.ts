import { z } from 'zod';
import { parseYaml } from '../formats/yaml-document.ts';
import { islandLocationSchema } from '../protocol/location.ts';
import { HelioError } from '../util/errors.ts';
import { checkHome, homeSchema, type SimulatedSite } from './homes-file.ts';
import type { Dealing } from './learning/partition.ts';

/** `world.yaml`: islands, their links and homes, and the run that they train together. */

const rate = z.number().positive().max(1e9);
const packetLoss = z
  .number()
  .min(0)
  .max(0.2)
  .default(0)
  .describe('Share of packets that are lost: 0.01 is 1 %. It slows each connection down.');
const amount = z.number().positive().max(1e15);

/** Of islands that learn: how long that takes is often not what is asked. */
const USUAL_TOKENS_PER_S = 1_000;

const groupSchema = z.strictObject({
  name: z
    .string()
    .regex(/^[A-Za-z0-9._-]{1,60}$/)
    .describe('Letters, digits, dots, dashes. Several islands of a group get a number behind it.'),
  count: z.int().min(1).max(1_000_000).default(1).describe('How many islands are like this.'),
  tokensPerS: amount
    .optional()
    .describe(
      'Tokens, or examples, of each island while it trains: `heliotrope train --dry-run` measures it. With `train` 1,000 where left out.',
    ),
  uplinkMbitPerS: rate.default(1_000),
  downlinkMbitPerS: rate.optional().describe('Default: as the uplink.'),
  roundTripMs: z.number().min(0).max(60_000).default(80).describe('To the coordinator and back.'),
  packetLoss,
  sharedLink: z.boolean().default(false).describe('Whether all of the group are behind one such link.'),
  relay: z
    .strictObject({
      uplinkMbitPerS: rate,
      downlinkMbitPerS: rate.optional().describe('Default: as the uplink.'),
      roundTripMs: z.number().min(0).max(60_000).default(80).describe('To the coordinator and back.'),
      packetLoss,
    })
    .optional()
    .describe('A relay beside them: their own links lead there, and this one from there to the coordinator.'),
  isReached: z
    .boolean()
    .optional()
    .describe(
      'With `topology: butterfly`: whether others reach them. Left out, all but homes, whose routers let nobody in, and islands behind a relay.',
    ),
  failsEveryH: z
    .number()
    .positive()
    .max(1e6)
    .optional()
    .describe('How long machine and line last on average, in hours; left out, for ever.'),
  backAfterMin: z.number().min(0).max(1e6).default(5).describe('How long it is gone then, in minutes.'),
  location: z
    .strictObject(islandLocationSchema.omit({ withinKm: true }).shape)
    .optional()
    .describe('Without a home: where it is on the map of --out.'),
  powerW: z.number().min(0).max(1e9).optional().describe('Without a home: what training draws.'),
  dollarsPerHour: z
    .number()
    .min(0)
    .max(1e9)
    .optional()
    .describe('Of each island, as long as the run lasts: its rent, or what its power costs.'),
  gCO2ePerKWh: z.number().min(0).max(10_000).default(473).describe('Without a home: of its power.'),
  home: homeSchema
    .omit({ name: true })
    .optional()
    .describe(
      'Its site, as in a homes file: it trains when sun, battery and grid say so. Each of a group has another sky.',
    ),
  skies: z
    .int()
    .min(1)
    .max(1_000)
    .optional()
    .describe(
      'For very many homes, of which `sampling` picks some a round: so many skies for all of the group. Homes are then looked at once an hour.',
    ),
});

const dealingSchema = z.union([
  z.literal('iid').describe('At random, as many examples to each.'),
  z.strictObject({
    shards: z
      .int()
      .min(1)
      .max(1_000)
      .describe('Sorted by label, and so many pieces to each: with 2, most know two labels.'),
  }),
  z.strictObject({
    dirichlet: z.number().min(0.001).max(1e6).describe('α: the smaller, the fewer labels each knows.'),
  }),
  z.strictObject({ by: z.string().min(1).describe('A column: whoever has the same in it stays together.') }),
]);

export const worldSchema = z.strictObject({
  seed: z
    .int()
    .min(0)
    .max(2 ** 31 - 1)
    .default(0)
    .describe('Of all chance: clouds, grids, failures, who is picked. `--seed` takes its place.'),
  from: z.iso
    .datetime({ precision: -1, error: 'expected a day and a time in UTC, like 2026-06-15T00:00Z' })
    .default('2026-06-20T00:00Z')
    .describe('When the world’s clock begins.'),
  run: z
    .strictObject({
      parameters: amount.min(1).describe('Of the model.'),
      steps: z.int().min(1).max(10_000_000).describe('Of each island, as stop.steps of a run file.'),
      days: z.number().positive().max(3_650).optional().describe('It ends after so many, if it has not before.'),
      tokensPerStep: amount.describe('Of one island.'),
      outer: z.record(z.string(), z.json()).default({}).describe('As in a run file.'),
      leaseS: z.number().min(1).max(3_600).default(15),
    })
    .optional()
    .describe('A run of which only time, links and energy are simulated.'),
  train: z
    .union([z.string().min(1), z.record(z.string(), z.json())])
    .optional()
    .describe('In place of `run`: a run file, or what stands in one. Its model is really trained.'),
  deal: dealingSchema
    .optional()
    .describe(
      'How the data of `train` are dealt out to the islands; left out, in runs of neighbours, as a real run does.',
    ),
  clients: z
    .int()
    .min(1)
    .max(10_000)
    .optional()
    .describe('In place of `islands`: so many that are alike, and always there.'),
  host: z
    .strictObject({ uplinkMbitPerS: rate.default(1_000), downlinkMbitPerS: rate.default(1_000) })
    .prefault({})
    .describe('The link of the coordinator.'),
  islands: z.array(groupSchema).min(1).max(100).optional(),
});
export type WorldGroup = z.output<typeof groupSchema> & { readonly tokensPerS: number };
type Described = Omit<z.output<typeof worldSchema>, 'run' | 'train' | 'deal' | 'clients' | 'islands'> & {
  readonly islands: readonly WorldGroup[];
};
/** A world of which only the clocks and links are simulated, or one that learns. */
export type WorldFile = Described & { readonly run: NonNullable<z.output<typeof worldSchema>['run']> };
export type LearningWorld = Described & {
  readonly train: string | Readonly<Record<string, unknown>>;
  readonly dealing: Dealing | undefined;
};

/** @throws HelioError HELIO-1011 with file, line and column, or what contradicts */
export function parseWorld(source: string, file: string): WorldFile | LearningWorld {
  const { run, train, deal, clients, ...read } = parseYaml(source, {
    file,
    schema: worldSchema,
    code: 'HELIO-1011',
    published: 'schema/world.schema.json',
  });
  const refuse = (what: string, remedy: string): never => {
    throw new HelioError('HELIO-1011', `${file}: ${what}`, remedy);
  };
  if (clients === undefined && read.islands === undefined)
    refuse('nobody trains in it.', 'Give groups of islands, or clients: 100. examples/worlds/street.yaml shows how.');
  if (clients !== undefined && read.islands !== undefined)
    refuse(
      'it has clients and islands.',
      'Leave out one of the two: clients: 100 is short for islands that are alike.',
    );
  const islands = (read.islands ?? [alike(clients!)]).map(({ tokensPerS, ...group }) => {
    if (tokensPerS === undefined && train === undefined && clients !== undefined)
      refuse('clients are for a world that trains.', 'Give train in place of run; or islands, with their tokensPerS.');
    if (tokensPerS === undefined && train === undefined)
      refuse(`${group.name} has no tokensPerS.`, 'Say how fast it trains: `heliotrope train --dry-run` measures it.');
    return { ...group, tokensPerS: tokensPerS ?? USUAL_TOKENS_PER_S };
  });
  const world = { ...read, islands };
  const names = new Set<string>();
  for (const [i, group] of world.islands.entries()) {
    if (world.islands.findIndex(({ name }) => name === group.name) < i)
      refuse(`two groups are called ${group.name}.`, 'Give each group a name of its own.');
    if (group.home !== undefined) checkHome({ ...group.home, name: group.name }, file);
    for (const { name } of membersOf(group)) {
      if (names.has(name)) refuse(`two islands are called ${name}.`, 'Give each group a name of its own.');
      names.add(name);
    }
  }
  if (train !== undefined && run === undefined) return { ...world, train, dealing: dealingOf(deal) };
  if (run === undefined || train !== undefined)
    return refuse(
      'it needs run or train, and not both.',
      'Describe a run, or name a run file whose model is to be trained.',
    );
  if (deal !== undefined) refuse('deal is for a world that trains.', 'Give train in place of run, or leave deal out.');
  checkGroups(world, run, refuse);
  if (run.outer.topology === 'butterfly') checkReach(world.islands, refuse);
  checkCrowd(world.islands, run.outer, refuse);
  const steps = trainingOf(names.size, run.outer) * run.steps;
  if (steps > MOST_STEPS)
    refuse(
      `${names.size} islands with ${run.steps} steps are ${(steps / 1e6).toFixed(0)} million steps; ${MOST_STEPS / 1e6} million at most.`,
      'Give fewer, larger steps: a higher run.tokensPerStep.',
    );
  return { ...world, run };
}

/** How many train at a time. */
function trainingOf(islands: number, { sampling }: WorldFile['run']['outer']): number {
  const { sites, share = 1 } = (sampling ?? {}) as { readonly sites?: number; readonly share?: number };
  return Math.min(islands, typeof sites === 'number' ? sites : share * islands);
}

type Refuse = (what: string, remedy: string) => never;
const HOURS_A_MONTH = 30 * 24;

/** What each figure allows, and two together do not. */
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
      refuse(`run.outer.${name} is ${wanted}, of ${islands} islands.`, `Set it to ${islands} or less, or add islands.`);
  for (const group of groups) {
    const { name, tokensPerS, failsEveryH, backAfterMin, home, powerW } = group;
    const stepHours = run.tokensPerStep / tokensPerS / 3_600;
    const modelHours = fetchingHours(run.parameters, group, host);
    if (modelHours > HOURS_A_MONTH)
      refuse(
        `${name} needs ${(modelHours / 24).toFixed(0)} days to fetch the model.`,
        'Give fewer run.parameters, or a faster downlinkMbitPerS to it and uplinkMbitPerS of the host.',
      );
    if (failsEveryH !== undefined && failsEveryH < modelHours + stepHours)
      refuse(
        `${name} fails every ${failsEveryH} hours, and needs ${Number((modelHours + stepHours).toPrecision(2))} to fetch the model and take a step.`,
        'Let it last longer: a higher failsEveryH. Or give a smaller model and step, or faster links.',
      );
    if (stepHours > HOURS_A_MONTH)
      refuse(
        `one step of ${name} takes ${(stepHours / 24).toFixed(0)} days.`,
        'Give a smaller run.tokensPerStep, or a faster island.',
      );
    if (failsEveryH !== undefined && backAfterMin >= 60 * failsEveryH)
      refuse(
        `${name} fails every ${failsEveryH} hours, and is gone for ${backAfterMin} minutes each time.`,
        'Let it be back before it fails again: a smaller backAfterMin.',
      );
    if (home !== undefined && group.location !== undefined)
      refuse(`${name} has a home and a location.`, 'Its home says where it is: leave location out.');
    if (home !== undefined && powerW !== undefined)
      refuse(`${name} has a home and powerW.`, 'Its home says what its machine draws: leave powerW out.');
  }
}

/** Whether others reach the islands of a group. */
export const isReached = ({ isReached: said, home, relay }: WorldGroup): boolean =>
  said ?? (home === undefined && relay === undefined);

/** Islands exchange among each other where at least two are reached. */
function checkReach(groups: readonly WorldGroup[], refuse: Refuse): void {
  const behind = groups.find((group) => group.relay !== undefined && isReached(group));
  if (behind !== undefined)
    refuse(
      `${behind.name} is behind a relay, by which alone its islands are reached, and isReached is true.`,
      'Leave out one of the two.',
    );
  const reached = groups.reduce((sum, group) => sum + (isReached(group) ? group.count : 0), 0);
  if (reached < 2)
    refuse(
      `run.outer.topology is butterfly, and others reach ${reached} of its islands: all would go by the coordinator.`,
      'Leave topology out. Or say isReached: true, as for homes whose router forwards a port.',
    );
}

/** Of one copy, over the slowest link on its way. */
function fetchingHours(parameters: number, group: WorldGroup, host: Described['host']): number {
  const links = [group, ...(group.relay === undefined ? [] : [group.relay])];
  const rates = links.map(({ uplinkMbitPerS, downlinkMbitPerS }) => downlinkMbitPerS ?? uplinkMbitPerS);
  return (32 * parameters) / (1e6 * Math.min(...rates, host.uplinkMbitPerS)) / 3_600;
}

const MOST_ALONE = 10_000;

/** Homes that are looked at once an hour are homes, and some are picked. */
function checkCrowd(groups: readonly WorldGroup[], { sampling }: WorldFile['run']['outer'], refuse: Refuse): void {
  for (const { name, count, skies, home, failsEveryH } of groups) {
    if (skies === undefined) {
      if (count > MOST_ALONE)
        refuse(
          `${name} has ${count} islands, each simulated on its own; ${MOST_ALONE} at most.`,
          'Give homes `skies: 8` and the run `sampling`, or fewer islands.',
        );
      continue;
    }
    if (home === undefined) refuse(`${name} has skies, and no home under them.`, 'Give it a home, or leave skies out.');
    if (sampling === undefined)
      refuse(
        `${name} has skies, and all of its homes would train in each round.`,
        'Give run.outer.sampling, such as { sites: 200 }, or leave skies out.',
      );
    if (failsEveryH !== undefined)
      refuse(`${name} has skies and failsEveryH: homes that sleep do not fail.`, 'Leave one of the two out.');
  }
}

/** A run file as it is: as many islands as it says, which are alike. */
export const worldOf = (train: string, islands: number): LearningWorld => ({
  ...worldSchema.parse({}),
  islands: [{ ...alike(islands), tokensPerS: USUAL_TOKENS_PER_S }],
  train,
  dealing: undefined,
});

/** Called as `heliotrope train` calls its islands: with the same names they draw the same batches. */
const alike = (count: number) => groupSchema.parse({ name: count === 1 ? 'island-1' : 'island', count });

function dealingOf(deal: z.output<typeof dealingSchema> | undefined): Dealing | undefined {
  if (deal === undefined) return undefined;
  if (deal === 'iid') return { kind: 'iid' };
  if ('shards' in deal) return { kind: 'shards', each: deal.shards };
  return 'dirichlet' in deal ? { kind: 'dirichlet', alpha: deal.dirichlet } : { kind: 'by', column: deal.by };
}

/** Some minutes of work. */
const MOST_STEPS = 20e6;

/** The islands of a group, each with its name, and a sky of its own. */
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
