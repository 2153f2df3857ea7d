/** Opens links and shows messages for a program that was started by a double-click. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { homedir } from 'node:os';
import path from 'node:path';

type Command = readonly [program: string, ...args: string[]];

/** Starts the first of the programs that exists, and does not wait for it. @returns whether there was one */
async function startFirst(commands: readonly Command[]): Promise<boolean> {
  for (const [program, ...args] of commands) {
    // Windows cannot delete a running program's working folder, so it must not be the archive's.
    const child = spawn(program, args, { cwd: homedir(), detached: true, stdio: 'ignore' });
    child.unref();
    if (
      await once(child, 'spawn').then(
        () => true,
        () => false,
      )
    )
      return true;
  }
  return false;
}

function browserCommands(link: string): readonly Command[] {
  if (process.platform === 'darwin') return [['/usr/bin/open', link]];
  if (process.platform !== 'win32')
    return [
      ['xdg-open', link],
      ['/usr/bin/xdg-open', link],
    ];
  const system = path.join(process.env.SystemRoot ?? 'C:\\Windows', 'System32');
  return [[path.join(system, 'rundll32.exe'), 'url.dll,FileProtocolHandler', link]];
}

/** Uses $BROWSER, or the default browser. @returns false if there is no program to open the link with */
export function openInBrowser(link: string, { BROWSER }: NodeJS.ProcessEnv): Promise<boolean> {
  return startFirst([...(BROWSER ? [[BROWSER, link] as const] : []), ...browserCommands(link)]);
}

function dialogCommands(text: string): readonly Command[] {
  if (process.platform === 'darwin') {
    const script = ['on run {message}', 'display dialog message with title "Heliotrope" buttons {"OK"}', 'end run'];
    return [['/usr/bin/osascript', ...script.flatMap((line) => ['-e', line]), text]];
  }
  if (!process.env.DISPLAY && !process.env.WAYLAND_DISPLAY) return [];
  return [
    ['zenity', '--info', '--no-markup', '--title=Heliotrope', `--text=${text}`],
    ['kdialog', '--title', 'Heliotrope', '--msgbox', text],
    ['notify-send', 'Heliotrope', text],
    ['xmessage', text],
  ];
}

/** Prints a message, and shows it in a dialog if nobody sees the output. Windows opens a console for a double-click. */
export async function showMessage(text: string): Promise<void> {
  process.stderr.write(`${text}\n`);
  if (process.platform !== 'win32' && process.stderr.isTTY !== true) await startFirst(dialogCommands(text));
}
