import type { Command } from 'commander';
import { duration, like, number, STAND, whole, withAddress, withConditions } from '../arguments.ts';
import { MARKET_PORT } from '../choices.ts';
import type { Around } from '../context.ts';
import { late } from '../late.ts';
import type { MarketOptions } from './open.ts';
import type { MarketServeOptions } from './serve.ts';

const { decide, deposit, desk, endPayout, payout, statement, topUp, verify } = late(() => import('./ledger.ts'));
const { accept, list, order, plan, quote } = late(() => import('./order.ts'));
const { receipts } = late(() => import('./receipts.ts'));
const { serveMarket } = late(() => import('./serve.ts'));
const { audit, changeGroup, closeLease, dispute, lease, marketStatus } = late(() => import('./status.ts'));
const { resell, takeOver, windows } = late(() => import('./windows.ts'));

const ISLANDS = ['--islands <n>', 'how many; default: as many as the run file says', whole(1, 100)] as const;
const ACCOUNT = /^(funds:)?[A-Za-z0-9_-]{43}$/;

/** `heliotrope market …`: islands for rent, and what one has on the market. */
export function addMarketCommands(market: Command, around: Around): void {
  const { finish, context } = around;
  const add = adder(market, around);
  withAddress(market.command('serve').description('host a market, on which others offer and rent islands'), MARKET_PORT)
    .option('--store <url>', 'postgres://USER@HOST:PORT/DATABASE for its books; default: a file beside the runs')
    .option('--fee <percent>', 'what the market keeps of each payment for work; default: 0', number(0, 50))
    .option('--silence <time>', 'how long a provider may be silent before others take his place; default: 5m', duration)
    .option('--parent', 'stop when stdin is closed')
    .action(async (options: MarketServeOptions) => finish(await serveMarket(options, context())));
  withConditions(add('plan <run.yaml>', 'say which offers fit a run, and what excludes the others'))
    .option(...ISLANDS)
    .action(async (file: string, options: Parameters<typeof plan>[1]) => finish(await plan(file, options, context())));
  for (const [kind, what] of [
    ['quote', 'say what islands for a run would cost now, in the hours that you name'],
    ['depth', 'the same, with all that is offered for these hours, from the cheapest on'],
  ] as const)
    withConditions(add(`${kind} <run.yaml>`, what))
      .option(...ISLANDS)
      .action(async (file: string, options: Parameters<typeof quote>[2]) =>
        finish(await quote(file, kind === 'depth', options, context())),
      );
  withConditions(add('order <run>', 'rent islands for a run that is hosted here, until it is over'))
    .requiredOption('--budget <credits>', 'the most that they may cost')
    .option(...ISLANDS)
    .option(...STAND)
    .option('--by-hand', 'accept no bid by itself: `heliotrope market accept BID` does')
    .action(async (run: string, options: Parameters<typeof order>[1]) => finish(await order(run, options, context())));
  add('accept <bid>', 'take a bid')
    .option(...ISLANDS)
    .action(async (id: string, options: Parameters<typeof accept>[1]) => finish(await accept(id, options, context())));
  for (const [kind, what] of [
    ['offers', 'list all that is offered'],
    ['orders', 'list the open orders that your offer fits'],
  ] as const)
    add(kind, what).action(async (options: MarketOptions) => finish(await list(kind, options, context())));
  add('windows', 'show how many islands are free in the hours to come, for how much, and leases for sale').action(
    async (options: MarketOptions) => finish(await windows(options, context())),
  );
  add('resell <lease>', 'offer the rest of a lease to others')
    .option('--premium <credits>', 'what you want for it; -1: you pay one', '0')
    .option('--from <time>', 'only its hours from then on: 02:00')
    .option('--keep', 'take it back')
    .action(async (id: string, options: Parameters<typeof resell>[1]) => finish(await resell(id, options, context())));
  add('take-over <lease> [order]', 'take a lease that is for sale, for an order of yours').action(
    async (id: string, order: string | undefined, options: MarketOptions) =>
      finish(await takeOver(id, order, options, context())),
  );
  add('status', 'show what is yours: orders, bids, leases and payments')
    .option('--all', 'also what is over')
    .action(async (options: MarketOptions & { all?: boolean }) => finish(await marketStatus(options, context())));
  add('lease <id>', 'show one lease and its payments').action(async (id: string, options: MarketOptions) =>
    finish(await lease(id, options, context())),
  );
  add('close <lease>', 'end a lease; what was trained is paid').action(async (id: string, options: MarketOptions) =>
    finish(await closeLease(id, options, context())),
  );
  add('audit <lease>', 'sign how fast the islands of your lease were, for those who trust you').action(
    async (id: string, options: MarketOptions) => finish(await audit(id, options, context())),
  );
  for (const [kind, what] of [
    ['pause', 'end the leases of a group of islands; it can be resumed'],
    ['resume', 'order the islands of a group again'],
  ] as const)
    add(`${kind} <group>`, what).action(async (group: string, options: MarketOptions) =>
      finish(await changeGroup(`${kind}-group`, group, options, context())),
    );
  add('dispute <payment> <answer>', 'answer a tenant who says that work was not done').action(
    async (payment: string, answer: string, options: MarketOptions) =>
      finish(await dispute(payment, answer, options, context())),
  );
}

/** `heliotrope ledger …`: credits. What only an operator does needs the market's folder of runs. */
export function addLedgerCommands(ledger: Command, around: Around): void {
  const { finish, context } = around;
  const add = adder(ledger, around);
  add('statement', 'show what came in and went out')
    .option('--deployment <id>', 'of the credits that are set aside for this one')
    .option('--csv', 'as a table for other programs')
    .action(async (options: Parameters<typeof statement>[0]) => finish(await statement(options, context())));
  add('receipts', 'show your leases: tokens, power by source, emissions, and credits')
    .option('--csv', 'as a table for other programs')
    .action(async (options: Parameters<typeof receipts>[0]) => finish(await receipts(options, context())));
  add('deposit <deployment> <credits>', 'set more credits aside for a deployment').action(
    async (id: string, credits: string, options: MarketOptions) =>
      finish(await deposit(id, credits, options, context())),
  );
  add('payout <credits> <to>', 'ask for credits to be paid out').action(
    async (credits: string, to: string, options: MarketOptions) =>
      finish(await payout(credits, to, options, context())),
  );
  add('verify', "check the market's journal from its first record on")
    .option('--operator', 'with all contents, as the operator of the market of this folder of runs')
    .action(async (options: Parameters<typeof verify>[0]) => finish(await verify(options, context())));
  const operate = adder(ledger, { ...around, isOperators: true });
  operate('top-up <account> <credits>', 'credit a payment that you have seen')
    .option('--reference <text>', 'of the payment: the same one is credited once')
    .action(async (account: string, credits: string, options: { reference?: string }) =>
      finish(
        await topUp(
          like(
            ACCOUNT,
            'The account must be like funds:KEY, as its owner sees it in `heliotrope ledger statement`.',
          )(account),
          credits,
          options,
          context(),
        ),
      ),
    );
  for (const kind of ['payouts', 'disputes'] as const)
    operate(kind, `show the ${kind} that wait for you`).action(async () => finish(await desk(kind, context())));
  operate('paid <payout>', 'say that a payout was sent').action(async (id: string) =>
    finish(await endPayout(id, true, context())),
  );
  operate('refuse <payout>', 'give the credits of a payout back').action(async (id: string) =>
    finish(await endPayout(id, false, context())),
  );
  operate('decide <payment> <paid|unpaid>', 'end a dispute').action(async (payment: string, how: string) =>
    finish(
      await decide(payment, like(/^(un)?paid$/, 'The decision must be paid or unpaid.')(how) === 'paid', context()),
    ),
  );
}

const adder =
  (group: Command, { isJson, isOperators = false }: Around & { readonly isOperators?: boolean }) =>
  (name: string, description: string): Command => {
    const command = group
      .command(name)
      .description(isOperators ? `${description} (operators)` : description)
      .option('--json', 'print the result as one JSON object on stdout')
      .hook('preAction', (_, self) => {
        if (self.opts().json === true) isJson();
      });
    return isOperators
      ? command
      : command.option(
          '--market <url>',
          'address of the market; default: HELIOTROPE_MARKET, or that of this folder of runs',
        );
  };
