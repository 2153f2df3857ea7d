import { createInterface } from 'node:readline';
import { z } from 'zod';
import { type OpenHome, openHomeOf } from '../../energy/provider/home.ts';
import { gridPlanSchema } from '../../exchange/protocol/forecast.ts';
import { explainedStatusSchema } from '../../exchange/protocol/status.ts';
import { HelioError } from '../../util/errors.ts';
import { withJson } from '../common/arguments.ts';
import { type CommandContext, type Registrar, stopSignal } from '../common/context.ts';

/**
 * Messages on stdin from a Python island, one JSON object per line:
 * - `{begin: {run, island}}`: attribute the machine's energy to this run from now on;
 * - `{trained: {tokens, computeMs}}`: work since the previous message;
 * - `{plan}`: the run's plan for grid power, or null;
 * - `{settle: status | null}`: the island is paused, or has left the run. The reply is `{settled: true}`.
 */
const messageSchema = z.union([
  z.strictObject({ begin: z.object({ run: z.string().max(80), island: z.string().max(63) }) }),
  z.strictObject({ trained: z.object({ tokens: z.int().min(0), computeMs: z.number().min(0) }) }),
  z.strictObject({ plan: gridPlanSchema.nullable() }),
  z.strictObject({ settle: explainedStatusSchema.nullable() }),
]);
type IslandMessage = z.output<typeof messageSchema>;

const ENERGY_POLL_MS = 1_000;

/** Registers `policy watch`, and `rules`, under which the Python package of 0.7.0 starts it. */
export function registerRules({ program, command, finish, context, isJson }: Registrar): void {
  const policy = command(
    'policy',
    "apply a site's energy policy to another program",
    '  heliotrope policy watch site.yaml',
  );
  for (const watch of [policy.command('watch'), withJson(program.command('rules', { hidden: true }), isJson)])
    watch
      .argument('<site.yaml>')
      .description("stream the energy policy's decisions, one per line, to another program such as a Python island")
      .action(async (site: string) => finish(await rules(site, context())));
}

/**
 * Streams this home's energy policy to another program until stdin closes. Each output line is one JSON object:
 * `{rules: {rest, dutyShare, share}}` at the start and on each change, `{energy}` as in the protocol's `energy`
 * message, or `{say}` with a message for the owner.
 */
export async function rules(siteFile: string, { environment }: CommandContext): Promise<number> {
  const emit = (news: object): void => void process.stdout.write(`${JSON.stringify(news)}\n`);
  const home = await openHomeOf(siteFile, environment, (say) => emit({ say }));
  const news = new ChangeEmitter(home, emit);
  home.governor.watch(() => news.rules());
  news.rules();
  const timer = setInterval(() => news.energy(), ENERGY_POLL_MS);
  const input = createInterface({ input: process.stdin });
  stopSignal().addEventListener('abort', () => input.close());
  try {
    for await (const line of input) {
      const message = read(line);
      handle(home, message);
      news.energy();
      if ('settle' in message) emit({ settled: true });
    }
  } finally {
    clearInterval(timer);
    home.books.end();
    await home.close();
  }
  return 0;
}

/** Emits the policy's decision and the energy totals when they change. */
class ChangeEmitter {
  readonly #home: OpenHome;
  readonly #emit: (news: object) => void;
  #rules = '';
  #energy: OpenHome['books']['handIn'];

  constructor(home: OpenHome, emit: (news: object) => void) {
    this.#home = home;
    this.#emit = emit;
  }

  rules(): void {
    const { rest, dutyShare, share = null } = this.#home.governor;
    const rules = { rest, dutyShare, share };
    const text = JSON.stringify(rules);
    if (text === this.#rules) return;
    this.#rules = text;
    this.#emit({ rules });
  }

  energy(): void {
    const { handIn } = this.#home.books;
    if (handIn === undefined || handIn.totals === this.#energy?.totals) return;
    this.#energy = handIn;
    this.#emit({ energy: handIn });
  }
}

function handle({ governor, books }: OpenHome, message: IslandMessage): void {
  if ('begin' in message) return books.begin(message.begin.run, message.begin.island);
  if ('plan' in message) return governor.planned(message.plan);
  if ('settle' in message) return books.settle(message.settle);
  const { tokens, computeMs } = message.trained;
  books.trained(tokens);
  governor.stepped(tokens, computeMs);
}

function read(line: string): IslandMessage {
  try {
    return messageSchema.parse(JSON.parse(line));
  } catch (error) {
    const remedy = 'See src/cli/commands/rules.ts for the accepted messages.';
    throw new HelioError('HELIO-1006', `This line on stdin cannot be read: ${line.slice(0, 200)}`, remedy, {
      cause: error,
    });
  }
}
