import { existsSync } from 'node:fs';
import path from 'node:path';
import { EndedRuns } from '../../coordinator/run/views/ended-runs.ts';
import { pagesFolder } from '../../coordinator/run/views/pages-folder.ts';
import { listRuns } from '../../coordinator/run-folder/run-folder.ts';
import { hostApi } from '../../host/api/api.ts';
import { Grants } from '../../host/auth/grants.ts';
import { lastServed } from '../../host/listener/addresses.ts';
import { type HostAddress, hostFolder, readHostAddress } from '../../host/listener/host-address.ts';
import { unlessDamaged } from '../../util/json-file.ts';
import { PACKAGE_FOLDER, VERSION } from '../../util/package.ts';
import { whole } from '../common/arguments.ts';
import { type CommandContext, print, type Registrar, stopSignal, tell, untilAborted } from '../common/context.ts';
import { baseUrlOf, servesRunsFolder } from '../common/host-client.ts';
import { listen } from '../common/listen.ts';

export interface DashboardOptions {
  readonly port?: number;
  readonly public?: boolean;
}

const DEFAULT_PORT = 7_430;
const LINK_VALID_S = 600;

export function registerDashboard({ command, finish, context }: Registrar): void {
  command(
    'dashboard',
    'show the runs of the runs folder in a browser',
    '  heliotrope dashboard\n  heliotrope dashboard --port 8080',
  )
    .option(
      '--port <n>',
      'local port; 0 picks a free one; default: the dashboard of a running host, or else 7430 if it is free',
      whole(0, 65_535),
    )
    .option('--public', 'allow all users of this machine to view the runs without a sign-in link')
    .action(async (options: DashboardOptions) => finish(await dashboard(options, context())));
}

/** Serves the dashboard of a runs folder without hosting a run, or prints the link of a server that already does. */
export async function dashboard(options: DashboardOptions, context: CommandContext): Promise<number> {
  const { port = DEFAULT_PORT, public: isPublic = false } = options;
  const signal = stopSignal();
  const grants = new Grants(context.runs);
  const link = (page: string): string => {
    const terms = { name: 'heliotrope dashboard', role: 'operator', run: null, island: null } as const;
    return `${page}/${isPublic ? '' : `#open=${grants.make({ kind: 'link', ...terms, forS: LINK_VALID_S }).secret}`}`;
  };
  const own = { listens: { host: '127.0.0.1', port }, secure: false, certificate: null };
  const shown = isPublic
    ? undefined
    : await whereShown(options.port === undefined ? hostsOf(context.runs) : [], own, context);
  if (shown !== undefined) {
    print(link(shown.page ?? baseUrlOf(shown)));
    tell('A running server already shows these runs. This link signs in one browser and is valid for ten minutes.');
    return 0;
  }
  const runs = new EndedRuns(context.runs);
  const { app, close } = hostApi({
    version: VERSION,
    runs,
    folder: context.runs,
    grants,
    known: { hosts: [], origins: [] },
    secure: false,
    isPublic,
    pages: pagesFolder(PACKAGE_FOLDER),
    onFault: (error, place) => tell(`${place}: ${error instanceof Error ? error.stack : String(error)}`),
  });
  const server = await listen(app.fetch, { host: '127.0.0.1', port: options.port, defaultPort: DEFAULT_PORT });
  print(link(`http://127.0.0.1:${server.port}`));
  tell(
    isPublic
      ? 'Press Ctrl-C to stop.'
      : 'This link signs in one browser and is valid for ten minutes. Press Ctrl-C to stop.',
  );
  await untilAborted(signal);
  close();
  server.close();
  await runs.close();
  return 0;
}

/** The addresses of hosts that may be running: the multi-run host, and single-run hosts. */
function hostsOf(runs: string): readonly HostAddress[] {
  const hosted = listRuns(runs)
    .map((run) => path.join(runs, run))
    .filter((folder) => existsSync(path.join(folder, 'run.lock')));
  return [readHostAddress(hostFolder(runs)), ...hosted.map((folder) => unlessDamaged(() => lastServed(folder)))].filter(
    (address) => address !== undefined,
  );
}

async function whereShown(
  hosts: readonly HostAddress[],
  own: HostAddress,
  { runs }: CommandContext,
): Promise<HostAddress | undefined> {
  for (const address of [...hosts, own]) if (await servesRunsFolder(address, runs)) return address;
  return undefined;
}
