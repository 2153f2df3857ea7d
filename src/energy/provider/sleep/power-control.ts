/** The system-specific commands that suspend a machine. Every command goes through `Run`, which tests replace. */

export interface CommandResult {
  readonly isOk: boolean;
  /** Standard output, then standard error. */
  readonly output: string;
}

/** @param signal ends a command that outlasts the sleep, which then has no timeout */
export type Run = (command: readonly string[], signal?: AbortSignal) => Promise<CommandResult>;

/** Each method resolves with the reason why it failed and the remedy, or with undefined. */
export interface PowerControl {
  /** Checks the permissions and the hardware. Changes nothing. */
  check(): Promise<string | undefined>;
  /** Whether a program asks the system to stay awake, as a video player does. */
  isInhibited(): Promise<boolean>;
  /** Replaces this program's wake timer, and verifies it. */
  setWakeTimer(atMs: number, nowMs: number): Promise<string | undefined>;
  /** May resolve before the machine sleeps, or long after it has woken. */
  suspend(): Promise<string | undefined>;
  /** Removes this program's wake timer, if it has one. */
  cancelWakeTimer(): Promise<void>;
}

export interface Account {
  readonly user: string;
  readonly isRoot: boolean;
}

/** A service cannot answer a password prompt, so sudo must fail instead. */
export const asRoot = ({ isRoot }: Account, command: readonly string[]): readonly string[] =>
  isRoot ? command : ['sudo', '-n', ...command];

/** Whether sudo permits the command. It is not run. */
export const maySudo = async (run: Run, { isRoot }: Account, command: readonly string[]): Promise<boolean> =>
  isRoot || (await run(['sudo', '-n', '-l', ...command])).isOk;

export const sudoRemedy = ({ user }: Account, commands: readonly string[]): string =>
  `Run \`sudo visudo -f /etc/sudoers.d/heliotrope\`, and add the line \`${user} ALL=(root) NOPASSWD: ${commands.join(', ')}\`.`;

export const quoted = ({ output }: CommandResult): string =>
  output.trim().split(/\r?\n/, 1)[0]!.slice(0, 200).replace(/\.$/, '') || 'no message';
