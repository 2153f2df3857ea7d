import { accessSync, constants, readFileSync } from 'node:fs';
import type { Override } from '../../energy/policy/index.ts';
import { modeOf, PLAIN_MODES, type PlainMode } from '../../energy/site/mode.ts';
import { parseSite } from '../../energy/site/site-file.ts';
import { decodeYaml } from '../../formats/yaml-text.ts';
import { readOverride, writeOverride } from '../../provider/inputs/manual-override.ts';
import { changeMode } from '../../provider/site-file.ts';
import { isRunning, readSiteStatus, type SiteStatus } from '../../provider/status-file.ts';
import type { RunCommand } from '../../report/api/commands.ts';
import type { IslandDetail } from '../../report/api/islands.ts';
import { HelioError } from '../../util/errors.ts';

/**
 * Lets the dashboard control the island of this machine's home, like `heliotrope pause`, `resume`, `drain` and `provide
 * --mode`. Its override and site files are local. Other islands can be controlled only on their own machines.
 */
export class OwnHome {
  readonly #folder: string;
  /** The run identity that islands use. */
  readonly #run: string;

  /** @param folder the folder of this machine's home (`siteFolder`) */
  constructor(folder: string, run: string) {
    this.#folder = folder;
    this.#run = run;
  }

  /** The island's available commands and its mode. Empty for an island of another machine or another user. */
  of(island: string): Pick<IslandDetail, 'may' | 'mode'> {
    const status = this.#statusOf(island);
    if (status === undefined) return { may: [], mode: null };
    const override = readOverride(this.#folder);
    const mode = modeIn(status.siteFile);
    const isOverridden = override !== null && override.kind !== 'resume';
    return {
      may: [
        ...(isOverridden ? (['resume'] as const) : (['pause', 'drain'] as const)),
        ...(mode === null ? [] : (['mode'] as const)),
      ],
      mode,
    };
  }

  /** @throws HelioError HELIO-1006 if the island is not local, HELIO-1011 if its site file does not support the mode */
  steer(command: RunCommand & { readonly kind: 'island' | 'mode' }): void {
    const status = this.#statusOf(command.island);
    if (status === undefined)
      throw new HelioError(
        'HELIO-1006',
        `${command.island} is controlled by its owner, and its home is not on this machine.`,
        'On that machine, run `heliotrope pause`, `heliotrope resume` or `heliotrope provide --mode`.',
      );
    if (command.kind === 'island') return writeOverride(this.#folder, overrideFor(command.what));
    if (status.siteFile !== null) changeMode(status.siteFile, modeOf(command.mode)!);
  }

  #statusOf(island: string): SiteStatus | undefined {
    const status = readSiteStatus(this.#folder);
    const { part = null } = status ?? {};
    if (status === undefined || part?.run !== this.#run || part.island !== island) return undefined;
    return isRunning(status, Date.now()) && isWritable(this.#folder) ? status : undefined;
  }
}

/** Resuming clears the override, so that the energy policy decides again. */
const overrideFor = (what: Override['kind']): Override | null =>
  what === 'resume' ? null : { kind: what, untilMs: null };

/** Returns null if the mode cannot be changed from here. */
function modeIn(file: string | null): PlainMode | null {
  if (file === null || !isWritable(file)) return null;
  try {
    const { mode } = parseSite(decodeYaml(readFileSync(file), { name: file, code: 'HELIO-1011' }), file).policy;
    return (Object.keys(PLAIN_MODES) as PlainMode[]).find((plain) => PLAIN_MODES[plain] === mode) ?? null;
  } catch {
    // The owner may be editing the file.
    return null;
  }
}

function isWritable(target: string): boolean {
  try {
    accessSync(target, constants.W_OK);
    return true;
  } catch {
    return false;
  }
}
