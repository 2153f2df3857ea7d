import { createInterface } from 'node:readline';
import { z } from 'zod';
import { gridPlanSchema } from '../../protocol/forecast.ts';
import { standingSchema } from '../../protocol/standing.ts';
import { type OpenHome, openHomeOf } from '../../provider/home.ts';
import { HelioError } from '../../util/errors.ts';
import { type CommandContext, type Registrar, stopSignal } from '../common/context.ts';

/**
 * What an island that is no Node process says of itself, one JSON object a line:
 * - `{begin: {run, island}}`: what the machine uses from now on is for this run;
 * - `{trained: {tokens, computeMs}}`: since the last time;
 * - `{plan}`: when the run plans that it takes power from the grid, or null;
 * - `{settle: standing | null}`: it rests, or its part in the run is over. Answered by `{settled: true}`.
 */
const wordSchema = z.union([
  z.strictObject({ begin: z.object({ run: z.string().max(80), island: z.string().max(63) }) }),
  z.strictObject({ trained: z.object({ tokens: z.int().min(0), computeMs: z.number().min(0) }) }),
  z.strictObject({ plan: gridPlanSchema.nullable() }),
  z.strictObject({ settle: standingSchema.nullable() }),
]);
type Word = z.output<typeof wordSchema>;

/** How often the books are looked at. */
const BOOKS_MS = 1_000;

export function registerRules({ command, finish, context }: Registrar): void {
  command(
    'rules <site.yaml>',
    "stream the energy policy's decisions, one per line, to another program such as a PyTorch island",
    '  heliotrope rules site.yaml',
  ).action(async (site: string) => finish(await rules(site, context())));
}

/**
 * Keeps another program to the rules of this home, until its input ends. It is told, one JSON object a line,
 * `{rules: {rest, dutyShare, share}}` at the start and whenever that changes, `{energy}` as the protocol's message has it, and `{say}` for its owner.
 */
export async function rules(siteFile: string, { environment }: CommandContext): Promise<number> {
  const tell = (news: object): void => void process.stdout.write(`${JSON.stringify(news)}\n`);
  const home = await openHomeOf(siteFile, environment, (say) => tell({ say }));
  const news = new News(home, tell);
  home.governor.watch(() => news.rules());
  news.rules();
  const timer = setInterval(() => news.energy(), BOOKS_MS);
  const input = createInterface({ input: process.stdin });
  stopSignal().addEventListener('abort', () => input.close());
  try {
    for await (const line of input) {
      const word = read(line);
      hear(home, word);
      news.energy();
      if ('settle' in word) tell({ settled: true });
    }
  } finally {
    clearInterval(timer);
    home.books.end();
    await home.close();
  }
  return 0;
}

/** Tells what is another than it was. */
class News {
  readonly #home: OpenHome;
  readonly #tell: (news: object) => void;
  #rules = '';
  #energy: OpenHome['books']['handIn'];

  constructor(home: OpenHome, tell: (news: object) => void) {
    this.#home = home;
    this.#tell = tell;
  }

  rules(): void {
    const { rest, dutyShare, share = null } = this.#home.governor;
    const rules = { rest, dutyShare, share };
    const text = JSON.stringify(rules);
    if (text === this.#rules) return;
    this.#rules = text;
    this.#tell({ rules });
  }

  energy(): void {
    const { handIn } = this.#home.books;
    if (handIn === undefined || handIn.totals === this.#energy?.totals) return;
    this.#energy = handIn;
    this.#tell({ energy: handIn });
  }
}

function hear({ governor, books }: OpenHome, word: Word): void {
  if ('begin' in word) return books.begin(word.begin.run, word.begin.island);
  if ('plan' in word) return governor.planned(word.plan);
  if ('settle' in word) return books.settle(word.settle);
  const { tokens, computeMs } = word.trained;
  books.trained(tokens);
  governor.stepped(tokens, computeMs);
}

function read(line: string): Word {
  try {
    return wordSchema.parse(JSON.parse(line));
  } catch (error) {
    const remedy = 'The lines that are understood stand in src/cli/commands/rules.ts.';
    throw new HelioError('HELIO-1006', `This line on stdin cannot be read: ${line.slice(0, 200)}`, remedy, {
      cause: error,
    });
  }
}
