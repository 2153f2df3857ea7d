/** The service that runs the provider's page from boot. The page then rejoins its run or market by itself. */
import { rmSync } from 'node:fs';
import path from 'node:path';
import { HelioError } from '../../util/errors.ts';
import { ifDamaged } from '../../util/json-file.ts';
import { installedService, installService, retireService, serviceOf } from '../provider/setup/install-service.ts';
import { serviceEnvironment } from '../provider/setup/service-environment.ts';
import type { Site } from '../site/site-schema.ts';
import type { StartAtBoot } from './types.ts';

export interface BootOptions {
  readonly folder: string;
  readonly siteFile: string;
  /** The options of `provide --page` that the service keeps. */
  readonly pageArguments: readonly string[];
  readonly environment: NodeJS.ProcessEnv;
}

/** Time for a market's tenants to get their notice. */
const NOTICE_S = 60;

export function startAtBootOf(folder: string): StartAtBoot {
  return ifDamaged(
    () => {
      const installed = installedService(folder);
      return installed === undefined ? 'off' : installed.isPage ? 'on' : 'other';
    },
    // The page must not replace a service that it cannot identify.
    (): StartAtBoot => 'other',
  );
}

/**
 * @returns the steps that remain for the owner, such as a command that needs an administrator
 * @throws HelioError HELIO-1006 if another service is installed, or if the service manager refuses
 */
export function setStartAtBoot(isOn: boolean, site: Site, options: BootOptions): readonly string[] {
  const { folder, siteFile, pageArguments, environment } = options;
  const before = startAtBootOf(folder);
  if (before === 'other')
    throw new HelioError(
      'HELIO-1006',
      'A service that `heliotrope provide --install` made already starts at boot.',
      'Remove it with `heliotrope provide --uninstall`.',
    );
  if (isOn === (before === 'on')) return [];
  const warnings: string[] = [];
  const warn = (warning: string): void => void warnings.push(warning);
  const { PATH } = environment;
  const service = serviceOf(site.name, siteFile, folder, '', ['provide', '--page', '--standby', ...pageArguments], {
    environment: {
      ...serviceEnvironment(environment, site),
      HELIOTROPE_HOME: path.resolve(folder, '..'),
      ...(PATH && { PATH }),
    },
    noticeS: NOTICE_S,
    ...(process.platform !== 'win32' && environment.HOME && { home: environment.HOME }),
  });
  if (!isOn) retireService(service, folder, warn);
  else if (!installService(service, folder, warn, { isPage: true })) {
    retireService(service, folder, () => {});
    for (const { file } of service.files) rmSync(file, { force: true });
    throw new HelioError('HELIO-1006', `The service could not be installed. ${warnings[0]}`, 'Nothing starts at boot.');
  }
  return warnings;
}
