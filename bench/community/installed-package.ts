import path from 'node:path';
import { commitSources, output, userEnvironment } from '../../test/install/installed-copy.ts';

/**
 * Installs Heliotrope as the README says, below `folder`.
 * @param url a git URL; by default, that of a copy of this checkout
 * @returns the `heliotrope` command
 */
export async function installPackage(
  folder: string,
  url: string = commitSources(path.join(folder, 'repository')),
): Promise<readonly string[]> {
  const prefix = path.join(folder, 'installed');
  const install = ['npm', 'install', '--global', '--prefer-offline', '--no-audit', '--prefix', prefix, url];
  await output(install, prefix, userEnvironment(folder, [path.dirname(process.execPath)]));
  return [process.execPath, path.join(prefix, 'bin', 'heliotrope')];
}
