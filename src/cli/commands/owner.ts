import type { Override } from '../../energy/policy/index.ts';
import { writeOverride } from '../../energy/provider/inputs/manual-override.ts';
import { HelioError } from '../../util/errors.ts';
import { siteFolder } from '../../util/state-folder.ts';
import { nextTime } from '../../util/time-of-day.ts';
import { duration } from '../common/arguments.ts';
import { type CommandContext, print, printJson, type Registrar } from '../common/context.ts';

export interface OwnerOptions {
  /** Seconds for which the owner's pause or resume command overrides the energy policy. */
  readonly for?: number;
  readonly until?: string;
}

export function registerOwner({ command, finish, context }: Registrar): void {
  for (const [kind, description] of [
    ['pause', 'stop training on this machine'],
    ['resume', 'end a pause; with --for or --until, train for that time regardless of solar power'],
    ['drain', 'upload the current update, then stop training on this machine'],
  ] as const)
    command(
      kind,
      description,
      `  heliotrope ${kind}\n  heliotrope ${kind} --for 2h\n  heliotrope ${kind} --until 18:00`,
    )
      .option('--for <time>', 'duration: 30m, 2h, 7d', duration)
      .option('--until <time>', 'end time, today or tomorrow: 18:00')
      .action((options: OwnerOptions) => finish(owner(kind, options, context())));
}

/** `pause`, `resume` and `drain`: manual overrides of the energy policy. They persist across restarts. */
export function owner(kind: Override['kind'], options: OwnerOptions, context: CommandContext): number {
  const untilMs = untilOf(options, Date.now());
  const folder = siteFolder(context.environment);
  // Resuming without a time clears the override, so that the policy applies again.
  const override = kind === 'resume' && untilMs === null ? null : { kind, untilMs };
  writeOverride(folder, override);
  if (context.json) printJson({ kind, untilMs });
  else print(sentenceOf(kind, untilMs));
  return 0;
}

function sentenceOf(kind: Override['kind'], untilMs: number | null): string {
  const until = untilMs === null ? '' : ` until ${localText(untilMs)}`;
  switch (kind) {
    case 'pause':
      return `Paused${until === '' ? ' until you resume it: heliotrope resume' : `${until}; to resume earlier: heliotrope resume`}.`;
    case 'drain':
      return `The island uploads its current update and then pauses${until === '' ? ' until you resume it: heliotrope resume' : until}.`;
    case 'resume':
      return untilMs === null ? 'The energy policy applies again.' : `Training${until}, regardless of solar power.`;
  }
}

/** Names the machine's time zone, because `status` shows times in the site's, which may differ. */
const localText = (ms: number): string =>
  new Intl.DateTimeFormat('en-GB', {
    weekday: 'short',
    hour: '2-digit',
    minute: '2-digit',
    hourCycle: 'h23',
    timeZoneName: 'short',
  }).format(ms);

const MAX_OVERRIDE_S = 31 * 86_400;

/** @throws HelioError HELIO-1006 if both options are given, or the time is invalid */
function untilOf({ for: forS, until }: OwnerOptions, nowMs: number): number | null {
  if (forS !== undefined && until !== undefined)
    throw new HelioError('HELIO-1006', '--for and --until are both given.', 'Use only one of them.');
  if (forS !== undefined) {
    if (forS > MAX_OVERRIDE_S)
      throw new HelioError(
        'HELIO-1006',
        `--for ${forS} s is longer than 31 days.`,
        'Omit it to pause until you resume.',
      );
    return nowMs + 1000 * forS;
  }
  if (until === undefined) return null;
  return nextTime('--until', until, nowMs);
}
