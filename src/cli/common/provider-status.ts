import path from 'node:path';
import { readOverride } from '../../provider/inputs/manual-override.ts';
import { readSiteFile } from '../../provider/site-file.ts';
import { isRunning, type SiteStatus } from '../../provider/status-file.ts';
import { duration } from '../../util/format.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { type CommandContext, print, printJson } from './context.ts';

/** Prints a provider's status. Returns 1 if its island is not running. */
export function printProviderStatus(shown: SiteStatus, folder: string, { json }: CommandContext): number {
  const nowMs = Date.now();
  const agoS = Math.max(0, (nowMs - shown.atMs) / 1000);
  const isActive = isRunning(shown, nowMs) && shown.hasEnded !== true;
  const { standing, powerW, site, gridOperator } = shown;
  if (json) {
    printJson({ ...shown, isRunning: isActive, override: readOverride(folder) });
    return isActive ? 0 : 1;
  }
  if (!isActive) print(`${site}: not running. Its last state, ${duration(agoS)} ago:`);
  const power = standing.state === 'training' ? ` · ${Math.round(powerW)} W limit` : '';
  print(`${isActive ? `${site}: ` : '  '}${sanitized(standing.state)}${power} · ${standing.reason}`);
  if (standing.next !== null) print(`  ${sanitized(standing.next.what, 300)}`);
  if (gridOperator !== undefined && !gridOperator.isHeard)
    print(`  no signal from the grid operator: ${sanitized(gridOperator.problem ?? 'none received yet', 300)}`);
  const fix = isActive ? standing.fix : `heliotrope join LINK --site ${path.join(folder, 'site.yaml')}`;
  if (fix !== null) print(`  ${sanitized(fix, 500)}`);
  return isActive ? 0 : 1;
}

/** The status of a home that is set up, but whose island has never run. */
export function printUnstartedProviderStatus(siteFile: string, { json }: CommandContext): number {
  const { name, policy } = readSiteFile(siteFile);
  const override = readOverride(path.dirname(siteFile));
  if (json) printJson({ site: name, siteFile, mode: policy.mode, standing: null, isRunning: false, override });
  else
    print(
      [
        `${name}: set up, not started · mode ${policy.mode}`,
        '  It trains once it has joined a run. LINK is the invitation from the host of that run.',
        `  Start it:     heliotrope join LINK --site ${siteFile}`,
        '  As a service: heliotrope provide LINK --install',
      ].join('\n'),
    );
  return 0;
}
