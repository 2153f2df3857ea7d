import type { Command } from 'commander';
import { Option } from 'commander';
import {
  exitOnStdinCloseOption,
  keepOpenOption,
  like,
  number,
  seconds,
  whole,
  withAddress,
  withConditions,
  withJson,
} from '../common/arguments.ts';
import { MARKET_PORT } from '../common/choices.ts';
import type { CommandCallbacks, Registrar } from '../common/context.ts';
import { lazyModule } from '../common/lazy-module.ts';
import type { MarketOptions } from '../market/open.ts';
import type { MarketServeOptions } from '../market/serve.ts';

const { decide, deposit, listOperatorQueue, endPayout, payout, statement, topUp, verify } = lazyModule(
  () => import('../market/ledger.ts'),
);
const { accept, list, order, plan, quote } = lazyModule(() => import('../market/order.ts'));
const { receipts } = lazyModule(() => import('../market/receipts.ts'));
const { serveMarket } = lazyModule(() => import('../market/serve.ts'));
const { audit, changeGroup, closeLease, dispute, lease, marketStatus } = lazyModule(
  () => import('../market/status.ts'),
);
const { resell, takeOver, windows } = lazyModule(() => import('../market/windows.ts'));

const ISLANDS = ['--islands <n>', 'number of islands; default: `islands` in the run file', whole(1, 100)] as const;
const ACCOUNT = /^(funds:)?[A-Za-z0-9_-]{43}$/;

export function registerMarket(registrar: Registrar): void {
  const { command } = registrar;
  addMarketCommands(
    command(
      'market',
      'rent or offer islands on a market, or host a market',
      '  heliotrope market plan run.yaml --max-carbon 50\n  heliotrope market order my-run --budget 20\n  heliotrope market status\n  heliotrope market serve',
    ),
    registrar,
  );
  addLedgerCommands(
    command(
      'ledger',
      'show, deposit and withdraw the credits that pay for islands',
      '  heliotrope ledger statement\n  heliotrope ledger top-up KEY 20\n  heliotrope ledger verify',
    ),
    registrar,
  );
}

export function addMarketCommands(market: Command, around: CommandCallbacks): void {
  const { finish, context } = around;
  const add = adder(market, around);
  withAddress(market.command('serve').description('host a market for offering and renting islands'), MARKET_PORT)
    .option('--store <url>', 'postgres://USER@HOST:PORT/DATABASE for the ledger; default: a local file')
    .option('--fee <percent>', "the market's fee on each payment for work; default: 0", number(0, 50))
    .addOption(
      new Option(
        '--heartbeat-timeout <seconds>',
        'time without a heartbeat after which a provider is replaced; default: 5m',
      ).argParser(seconds(1, 3.2e9)),
    )
    .addOption(exitOnStdinCloseOption())
    .action(async (options: MarketServeOptions) => finish(await serveMarket(options, context())));
  withConditions(add('plan <run.yaml>', 'show which offers match a run, and why the others do not'))
    .option(...ISLANDS)
    .action(async (file: string, options: Parameters<typeof plan>[1]) => finish(await plan(file, options, context())));
  for (const [kind, what] of [
    ['quote', 'show the current price of islands for a run, during --hours'],
    ['depth', 'show a quote and all offers for those hours, cheapest first'],
  ] as const)
    withConditions(add(`${kind} <run.yaml>`, what))
      .option(...ISLANDS)
      .action(async (file: string, options: Parameters<typeof quote>[2]) =>
        finish(await quote(file, kind === 'depth', options, context())),
      );
  withConditions(add('order <run>', 'rent islands for a run on this machine until the run ends'))
    .requiredOption('--budget <credits>', 'the maximum cost, which is held in escrow')
    .option(...ISLANDS)
    .addOption(keepOpenOption())
    .addOption(new Option('--manual', 'accept bids manually, with `heliotrope market accept BID`'))
    .addOption(exitOnStdinCloseOption())
    .action(async (run: string, options: Parameters<typeof order>[1]) => finish(await order(run, options, context())));
  add('accept <bid>', 'accept a bid')
    .option(...ISLANDS)
    .action(async (id: string, options: Parameters<typeof accept>[1]) => finish(await accept(id, options, context())));
  for (const [kind, what] of [
    ['offers', 'list all offers'],
    ['orders', 'list the open orders that match your offer'],
  ] as const)
    add(kind, what).action(async (options: MarketOptions) => finish(await list(kind, options, context())));
  add('windows', 'show available islands and prices for the coming hours, and leases for sale').action(
    async (options: MarketOptions) => finish(await windows(options, context())),
  );
  add('resell <lease>', 'offer the remainder of a lease for sale')
    .option('--premium <credits>', 'asking price; if negative, you pay the buyer', '0')
    .option('--from <time>', 'sell only the hours after this time: 02:00')
    .option('--keep', 'withdraw the lease from sale')
    .action(async (id: string, options: Parameters<typeof resell>[1]) => finish(await resell(id, options, context())));
  add('take-over <lease> [order]', 'buy a lease that is for sale, for one of your orders').action(
    async (id: string, order: string | undefined, options: MarketOptions) =>
      finish(await takeOver(id, order, options, context())),
  );
  add('status', 'show your orders, bids, leases and payments')
    .option('--all', 'include closed entries')
    .action(async (options: MarketOptions & { all?: boolean }) => finish(await marketStatus(options, context())));
  add('lease <id>', 'show one lease and its payments').action(async (id: string, options: MarketOptions) =>
    finish(await lease(id, options, context())),
  );
  add('close <lease>', 'end a lease; completed work is paid').action(async (id: string, options: MarketOptions) =>
    finish(await closeLease(id, options, context())),
  );
  add('audit <lease>', 'sign the throughput measured in your lease, for tenants who trust your key').action(
    async (id: string, options: MarketOptions) => finish(await audit(id, options, context())),
  );
  for (const [kind, what] of [
    ['pause', 'end the leases of an island group until it is resumed'],
    ['resume', 'order islands for a paused group again'],
  ] as const)
    add(`${kind} <group>`, what).action(async (group: string, options: MarketOptions) =>
      finish(await changeGroup(`${kind}-group`, group, options, context())),
    );
  add('dispute <payment> <answer>', 'appeal to the operator against a withheld payment').action(
    async (payment: string, answer: string, options: MarketOptions) =>
      finish(await dispute(payment, answer, options, context())),
  );
}

/** Adds the subcommands of `heliotrope ledger`. Operator commands need the market's runs folder. */
export function addLedgerCommands(ledger: Command, around: CommandCallbacks): void {
  const { finish, context } = around;
  const add = adder(ledger, around);
  add('statement', 'show incoming and outgoing credits')
    .option('--deployment <id>', 'show the escrow account of this deployment')
    .option('--csv', 'print as CSV')
    .action(async (options: Parameters<typeof statement>[0]) => finish(await statement(options, context())));
  add('receipts', 'show your leases: tokens, energy by source, emissions, and credits')
    .option('--csv', 'print as CSV')
    .action(async (options: Parameters<typeof receipts>[0]) => finish(await receipts(options, context())));
  add('deposit <deployment> <credits>', "add credits to a deployment's escrow").action(
    async (id: string, credits: string, options: MarketOptions) =>
      finish(await deposit(id, credits, options, context())),
  );
  add('payout <credits> <to>', 'request a payout of credits').action(
    async (credits: string, to: string, options: MarketOptions) =>
      finish(await payout(credits, to, options, context())),
  );
  add('verify', "verify the market's journal from its first record")
    .option('--operator', "also verify record contents; needs the market's runs folder")
    .action(async (options: Parameters<typeof verify>[0]) => finish(await verify(options, context())));
  const operate = adder(ledger, { ...around, isOperators: true });
  operate('top-up <account> <credits>', 'credit an account for a payment that you received')
    .option('--reference <text>', 'payment reference; each reference is credited only once')
    .action(async (account: string, credits: string, options: { reference?: string }) =>
      finish(
        await topUp(
          like(
            ACCOUNT,
            'The account must have the form funds:KEY, as shown to its owner by `heliotrope ledger statement`.',
          )(account),
          credits,
          options,
          context(),
        ),
      ),
    );
  for (const kind of ['payouts', 'disputes'] as const)
    operate(kind, `list pending ${kind}`).action(async () => finish(await listOperatorQueue(kind, context())));
  operate('paid <payout>', 'mark a payout as sent').action(async (id: string) =>
    finish(await endPayout(id, true, context())),
  );
  operate('refuse <payout>', 'refuse a payout and refund its credits').action(async (id: string) =>
    finish(await endPayout(id, false, context())),
  );
  operate('resolve <payment> <paid|unpaid>', 'resolve a dispute').action(async (payment: string, how: string) =>
    finish(
      await decide(payment, like(/^(un)?paid$/, 'The decision must be paid or unpaid.')(how) === 'paid', context()),
    ),
  );
}

const adder =
  (group: Command, { isJson, isOperators = false }: CommandCallbacks & { readonly isOperators?: boolean }) =>
  (name: string, description: string): Command => {
    const command = withJson(
      group.command(name).description(isOperators ? `${description} (operators)` : description),
      isJson,
    );
    return isOperators
      ? command
      : command.option(
          '--market <url>',
          'address of the market; default: HELIOTROPE_MARKET, or the market of the runs folder',
        );
  };
