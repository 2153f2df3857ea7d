import { accessSync, constants, readFileSync } from 'node:fs';
import type { Override } from '../../energy/policy/index.ts';
import { modeOf, PLAIN_MODES, type PlainMode } from '../../energy/site/mode.ts';
import { parseSite } from '../../energy/site/site-file.ts';
import { decodeYaml } from '../../formats/yaml-text.ts';
import { readOverride, writeOverride } from '../../provider/inputs/manual-override.ts';
import { changeMode } from '../../provider/site-file.ts';
import { type HomeStanding, isRunning, readStanding } from '../../provider/status-file.ts';
import type { IslandDetail, RunCommand } from '../../report/api-schema.ts';
import { HelioError } from '../../util/errors.ts';

/**
 * The island that lives by the home of this machine: its owner's word and his site file lie here, so that its page steers it as `heliotrope pause`, `resume`, `drain`
 * and `provide --mode` do. What other islands do only their own machines know.
 */
export class OwnHome {
  readonly #folder: string;
  /** The run's identity, as its islands know it. */
  readonly #run: string;

  /** @param folder of this machine's home, `siteFolder` */
  constructor(folder: string, run: string) {
    this.#folder = folder;
    this.#run = run;
  }

  /** What can be done with an island here, and in which mode it is; nothing of one that lives elsewhere, or by another user's home. */
  of(island: string): Pick<IslandDetail, 'may' | 'mode'> {
    const standing = this.#standingOf(island);
    if (standing === undefined) return { may: [], mode: null };
    const word = readOverride(this.#folder);
    const mode = modeIn(standing.siteFile);
    const isHeld = word !== null && word.kind !== 'resume';
    return {
      may: [
        ...(isHeld ? (['resume'] as const) : (['pause', 'drain'] as const)),
        ...(mode === null ? [] : (['mode'] as const)),
      ],
      mode,
    };
  }

  /** @throws HelioError HELIO-1006 when it does not live here, HELIO-1011 when its home has nothing for a mode */
  steer(command: RunCommand & { readonly kind: 'island' | 'mode' }): void {
    const standing = this.#standingOf(command.island);
    if (standing === undefined)
      throw new HelioError(
        'HELIO-1006',
        `What ${command.island} does is up to its owner, whose home is not on this machine.`,
        'On its own: `heliotrope pause`, `heliotrope resume` or `heliotrope provide --mode`.',
      );
    if (command.kind === 'island') return writeOverride(this.#folder, wordOf(command.what));
    if (standing.siteFile !== null) changeMode(standing.siteFile, modeOf(command.mode)!);
  }

  #standingOf(island: string): HomeStanding | undefined {
    const standing = readStanding(this.#folder);
    const { part = null } = standing ?? {};
    if (standing === undefined || part?.run !== this.#run || part.island !== island) return undefined;
    return isRunning(standing, Date.now()) && isWritable(this.#folder) ? standing : undefined;
  }
}

/** Resuming takes back what was said before: the policy decides again. */
const wordOf = (what: Override['kind']): Override | null => (what === 'resume' ? null : { kind: what, untilMs: null });

/** Null where nobody may change it from here. */
function modeIn(file: string | null): PlainMode | null {
  if (file === null || !isWritable(file)) return null;
  try {
    const { mode } = parseSite(decodeYaml(readFileSync(file), { name: file, code: 'HELIO-1011' }), file).policy;
    return (Object.keys(PLAIN_MODES) as PlainMode[]).find((plain) => PLAIN_MODES[plain] === mode) ?? null;
  } catch {
    // Its owner is changing it.
    return null;
  }
}

function isWritable(place: string): boolean {
  try {
    accessSync(place, constants.W_OK);
    return true;
  } catch {
    return false;
  }
}
