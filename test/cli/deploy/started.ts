import { spawnSync } from 'node:child_process';
import { chmodSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';

/** Runs the output of `deploy` with stubs for torchrun, Slurm and Heliotrope that print their arguments. */

const STUBS: Readonly<Record<string, string>> = {
  torchrun: `printf 'invitation %s\\0name %s\\0' "\${HELIOTROPE_INVITATION-}" "$HELIOTROPE_NAME"; printf '%s\\0' "$@"; exit "\${STATUS:-0}"`,
  // With TIME_IS_OVER, the stub signals the time limit and runs until `scancel` is called.
  srun: `while [ "\${1#--}" != "$1" ]; do shift; done
if [ -n "\${TIME_IS_OVER-}" ]; then kill -USR1 "$PPID"; while [ ! -e "$HOME/told" ]; do sleep 0.05; done; rm "$HOME/told"; fi
exec "$@"`,
  scancel: `[ "$*" = "--signal=TERM 40123" ] && : > "$HOME/told"`,
  scontrol: `if [ "$1" = show ]; then printf 'n17\\nn18\\n'; else printf 'scontrol %s %s\\0' "$@"; fi`,
};

/**
 * Stands for the `heliotrope` command, if FULL is set. It prints the variable that SHOW names in place of the invitation,
 * and its starts exit with the statuses in STATUSES. With STOP, it has its parent stopped by that signal.
 */
const HELIOTROPE = `[ "$*" != "join --help" ] || { echo "\${FULL:+--engine}"; exit; }
printf 'invitation %s\\0name %s\\0' "$(printenv "\${SHOW:-HELIOTROPE_INVITATION}")" "\${HELIOTROPE_NAME-}"; printf '%s\\0' "$@"
if [ -n "\${STOP-}" ]; then
  trap 'printf "left\\0"; exit 130' TERM
  while :; do kill -s "$STOP" "$PPID"; sleep 1; done
fi
echo >> "$HOME/starts"
exit "$(echo "\${STATUSES:-0}" | cut -d, -f"$(grep -c '' "$HOME/starts")")"`;

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-deploy-'));
// Test files share this module.
process.once('exit', () => rmSync(folder, { recursive: true, force: true }));
for (const [name, script] of Object.entries({
  ...STUBS,
  heliotrope: HELIOTROPE,
  'heliotrope-island': STUBS.torchrun,
})) {
  writeFileSync(path.join(folder, name), `#!/bin/sh\n${script}\n`);
  chmodSync(path.join(folder, name), 0o755);
}

export interface Started {
  readonly status: number | null;
  readonly stderr: string;
  readonly invitation: string | undefined;
  readonly name: string | undefined;
  /** The launcher's arguments, followed by the script's. */
  readonly words: readonly string[];
}

export const home = (): string => mkdtempSync(path.join(folder, 'home-'));

export function started(command: readonly string[], environment: Readonly<Record<string, string>>): Started {
  const [file, ...args] = command;
  const { status, stdout, stderr } = spawnSync(file!, args, {
    env: {
      PATH: `${folder}:/usr/bin:/bin`,
      HOME: folder,
      SLURM_JOB_ID: '40123',
      SLURM_JOB_NODELIST: 'n[17-18]',
      ...environment,
    },
    encoding: 'utf8',
    // Vitest's timeout cannot end a synchronous call.
    timeout: 300_000,
  });
  const [invitation, name, ...words] = stdout.split('\0').slice(0, -1);
  return { status, stderr, invitation: invitation?.slice(11), name: name?.slice(5), words };
}

/** Applies torchrun's per-rank argument substitution: Python's `string.Template` with only `local_rank`. */
export const asRank = (word: string): string =>
  word.replace(/\$(\$|local_rank(?!\w)|\{local_rank\})/g, (_, name: string) => (name === '$' ? '$' : '0'));
