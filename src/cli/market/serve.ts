import { hostOptions, listenAddress, type ServeOptions } from '../../api/host-options.ts';
import { RunHost } from '../../host/host.ts';
import { readHostAddress, writeHostAddress } from '../../host/listener/host-address.ts';
import { marketFolder } from '../../market/server/market-host.ts';
import { MARKET_PORT } from '../common/choices.ts';
import { type CommandContext, print, stopSignalFor, tell, untilAborted } from '../common/context.ts';

export interface MarketServeOptions
  extends Omit<ServeOptions, 'lan' | 'idleTimeout' | 'heartbeatTimeout' | 'storeTimeout'> {
  /** Percent of each payment for work. */
  readonly fee?: number;
  /** Heartbeat timeout of market participants in seconds. */
  readonly heartbeatTimeout?: number;
}

export async function serveMarket(options: MarketServeOptions, context: CommandContext): Promise<number> {
  const signal = stopSignalFor(options);
  const folder = marketFolder(context.runs);
  const before = readHostAddress(folder);
  const at = listenAddress(before === undefined ? { ...options, port: options.port ?? MARKET_PORT } : options, before);
  const host = await RunHost.open({
    // The run options are unused, since this host has no runs.
    ...hostOptions({ ...options, lan: false, idleTimeout: 0, heartbeatTimeout: 0, storeTimeout: 0 }, at, context),
    folder,
    dataRoots: [],
    isLasting: false,
    hasMarket: true,
    marketRules: {
      ...(options.fee === undefined ? {} : { feePermille: Math.round(10 * options.fee) }),
      ...(options.heartbeatTimeout === undefined ? {} : { silentS: options.heartbeatTimeout }),
    },
    emit: (_, line) => {
      if (line.kind === 'notice') tell(line.sentence);
      if (line.kind === 'fault') tell(`internal error (${line.place}): ${line.what}`);
    },
  });
  tell("the operator's sign-in link (keep it private):");
  print(host.dashboard.replace('/#', '/market#'));
  announceMarket(host, context);
  tell(
    `listening on ${at.host}:${host.address.listens.port}; to confirm a payment: heliotrope ledger top-up funds:KEY CREDITS`,
  );
  await untilAborted(signal);
  await host.close();
  return 0;
}

export function announceMarket(host: RunHost, { runs }: CommandContext): void {
  writeHostAddress(marketFolder(runs), host.address);
  tell(`market address for providers and tenants: --market '${host.marketUrl}'`);
}
