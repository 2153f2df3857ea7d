/**
 * Writes test/fixtures/releases/COMMIT/home.tar.gz with a released commit's own code: the state folder of a Linux home
 * that has opened an archive, and whose service an interrupted upgrade has left suspended. The program and the service
 * manager are stand-ins.
 *
 * Usage: node scripts/generate/write-release-home.ts COMMIT
 */
import path from 'node:path';
import type * as Copy from '../../src/cli/archive/installed-copy.ts';
import type * as Definition from '../../src/energy/provider/service/definition.ts';
import type * as Services from '../../src/energy/provider/service.ts';
import type * as Install from '../../src/energy/provider/setup/install-service.ts';
import type * as Suspend from '../../src/energy/provider/setup/suspend-service.ts';
import { writeProgram, writeServiceManager } from '../../test/compat/home-archive.ts';
import type * as Launchers from '../build/launchers.mjs';
import { Writer } from './release-writer.ts';

const writer = new Writer(process.argv[2]!);
const at = (file: string): string => path.join(writer.folder, file);
const fail = (warning: string): never => {
  throw new Error(warning);
};

try {
  const copy = await writer.load<typeof Copy>('src/cli/archive/installed-copy.ts');
  const { commandFile } = await writer.load<typeof Definition>('src/energy/provider/service/definition.ts');
  const { serviceRunning } = await writer.load<typeof Services>('src/energy/provider/service.ts');
  const { installService, PROGRAM } = await writer.load<typeof Install>('src/energy/provider/setup/install-service.ts');
  const { suspendService } = await writer.load<typeof Suspend>('src/energy/provider/setup/suspend-service.ts');
  const { launchersFor } = await writer.load<typeof Launchers>('scripts/build/launchers.mjs');
  const [state, site, { version }] = [at('home'), at('home/site'), writer.release];
  await writer.start('provide --yes --lat 48 --lon 8 --time-zone Europe/Berlin --pv-peak 8kW'.split(' ')).succeeds();

  writeServiceManager(at('bin'));
  process.env.PATH = at('bin');
  await copy.withLauncherLock(state, () => copy.updateCopy(writeProgram(at('unpacked'), version), state, () => {}));
  const installed = copy.copyIn(state);
  const program = [copy.nodeIn(installed), ...PROGRAM.slice(1, -1), path.join(installed, 'dist/cli/main.js')];
  const page = { command: [...program, 'provide', '--page'], environment: {}, stopTimeoutS: 90 };
  const service = serviceRunning({ ...page, folder: site }, { platform: 'linux', home: writer.folder, user: 'owner' })!;
  installService(service, site, fail, { isPage: true });
  const standby = { ...page, folder: copy.backgroundIn(state), command: [...page.command, '--standby'] };
  const { file, content } = commandFile(standby, path);
  writer.write(path.relative(writer.folder, file), content);
  suspendService(site, fail);

  writer.remove('bin', 'unpacked', 'text.txt');
  const [launcher] = /dist\/[\w/-]+\.js/.exec(launchersFor('linux', version).files['Open Heliotrope']!)!;
  await writer.pack('home.tar.gz', { launcher });
} finally {
  await writer.close();
}
