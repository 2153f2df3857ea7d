/**
 * The files around the program in an archive: two launchers to double-click, the `heliotrope` command and a README.
 * The scripts need nothing from PATH. What the launchers do is in `src/cli/archive/`.
 */

/**
 * @typedef {object} Launchers
 * @property {string} program the program's folder in the archive
 * @property {Record<string, string>} files texts by their path. Those that begin with `#!` are executable.
 */

const LAUNCHER = 'dist/cli/archive/launcher-process.js';
const QUIET = '--disable-warning=ExperimentalWarning';
const QUESTION = 'This stops Heliotrope and deletes its settings and downloads. The key to your earnings is kept.';

/** @type {(text: string) => string} */
const withCrlf = (text) => text.replaceAll('\n', '\r\n');

/** @type {(start: string, warning: string, command: string) => string} */
const readme = (start, warning, command) => `Heliotrope trains AI models on your spare energy.

Start: ${start}
Your browser opens the page. Heliotrope keeps running in the background, and you can open it again in the same way.

Heliotrope is not signed. ${warning}

Upgrade: unpack a newer download, and open it. Your settings, key and earnings are kept.
Uninstall: start "Uninstall Heliotrope", and then delete this folder.
In a terminal: ${command} --help

The program's folder has the manual (docs), LICENSE and THIRD-PARTY-LICENSES.txt.
`;

/** A path may contain parentheses, so no block of commands is used. @returns {Launchers} */
function windows() {
  const node = '"%~dp0program\\node_modules\\node\\bin\\node.exe"';
  const launch = `${node} ${QUIET} "%~dp0program\\${LAUNCHER.replaceAll('/', '\\')}"`;
  // Explorer runs a file inside a zip file by unpacking that file alone.
  const start = `@echo off
title Heliotrope
if exist ${node} goto unpacked
echo Unpack the download first: right-click it, and choose "Extract All".
pause
exit /b 1
:unpacked`;
  const files = {
    'Open Heliotrope.cmd': `${start}\n${launch} open\nif not errorlevel 1 exit /b 0\npause\nexit /b 1\n`,
    'Uninstall Heliotrope.cmd': `${start}
echo ${QUESTION}
echo To cancel, close this window.
pause
${launch} uninstall
set status=%errorlevel%
pause
exit /b %status%
`,
    'heliotrope.cmd': `@${node} "%~dp0program\\bin\\heliotrope.mjs" %*\n`,
    'README.txt': readme(
      'double-click "Open Heliotrope".',
      'If Windows says "Windows protected your PC", choose "More info" and "Run anyway".\nIf it says "The publisher could not be verified", choose "Run".',
      '.\\heliotrope',
    ),
  };
  return {
    program: 'program',
    files: Object.fromEntries(Object.entries(files).map(([name, text]) => [name, withCrlf(text)])),
  };
}

/** Sets `here` to the script's folder, also if it was started through a symbolic link. */
const SHELL_START = `#!/bin/sh
self=$0
if [ -L "$self" ]; then self=$(PATH=/usr/bin:/bin readlink -f "$self"); fi
case $self in */*) here=\${self%/*} ;; *) here=. ;; esac`;
const SHELL_COMMAND = 'exec "$program/node_modules/node/bin/node" "$program/bin/heliotrope.mjs" "$@"\n';
/** @type {(action: string) => string} */
const shellLaunch = (action) =>
  `exec "$program/node_modules/node/bin/node" ${QUIET} "$program/${LAUNCHER}" ${action}\n`;

/** @returns {Launchers} */
function linux() {
  const start = `${SHELL_START}\nprogram=$here/program\n`;
  return {
    program: 'program',
    files: {
      'Open Heliotrope': start + shellLaunch('open'),
      'Uninstall Heliotrope': start + shellLaunch('uninstall'),
      heliotrope: start + SHELL_COMMAND,
      'README.txt': readme(
        'double-click "Open Heliotrope". If that shows its text, right-click it and choose "Run as a Program".',
        'Your file manager may ask whether to run it.',
        './heliotrope',
      ),
    },
  };
}

/**
 * An app without a Dock icon. Without the architecture, macOS would ask for Rosetta to run a script.
 * ONNX Runtime needs macOS 14.
 *
 * @type {(name: string, version: string, script: string) => Record<string, string>}
 */
const app = (name, version, script) => ({
  [`${name} Heliotrope.app/Contents/MacOS/launcher`]: script,
  [`${name} Heliotrope.app/Contents/Info.plist`]: `<?xml version="1.0" encoding="UTF-8"?>
<!DOCTYPE plist PUBLIC "-//Apple//DTD PLIST 1.0//EN" "http://www.apple.com/DTDs/PropertyList-1.0.dtd">
<plist version="1.0">
<dict>
  <key>CFBundleExecutable</key><string>launcher</string>
  <key>CFBundleIdentifier</key><string>org.heliotrope.${name.toLowerCase()}</string>
  <key>CFBundleName</key><string>${name} Heliotrope</string>
  <key>CFBundlePackageType</key><string>APPL</string>
  <key>CFBundleShortVersionString</key><string>${version}</string>
  <key>LSArchitecturePriority</key><array><string>arm64</string></array>
  <key>LSMinimumSystemVersion</key><string>14.0</string>
  <key>LSUIElement</key><true/>
  <key>NSLocalNetworkUsageDescription</key><string>Heliotrope reads your home's meters.</string>
</dict>
</plist>
`,
});

/**
 * macOS runs a downloaded app from a temporary path, where it cannot see its neighbors. So the program is inside the
 * first app, and the second uses the installed copy. The command prefers an identical copy, which is not quarantined.
 *
 * @type {(version: string) => Launchers}
 */
function macos(version) {
  const program = 'Open Heliotrope.app/Contents/Resources/program';
  const copy = `\${HELIOTROPE_HOME:-\${XDG_STATE_HOME:-$HOME/.local/state}/heliotrope}/program`;
  const dialog = (/** @type {string} */ text, /** @type {string} */ buttons) =>
    `/usr/bin/osascript -e 'display dialog "${text}" with title "Heliotrope" buttons ${buttons}'`;
  const uninstall = `#!/bin/sh
program=${copy}
if [ ! -d "$program" ]; then exec ${dialog('Heliotrope is not installed. You can delete this folder.', '{"OK"}')}; fi
${dialog(QUESTION, '{"Cancel", "Uninstall"} cancel button 1')} || exit 0
${shellLaunch('uninstall')}`;
  return {
    program,
    files: {
      ...app('Open', version, `${SHELL_START}\nprogram=$here/../Resources/program\n${shellLaunch('open')}`),
      ...app('Uninstall', version, uninstall),
      heliotrope: `${SHELL_START}
program="$here/${program}"
copy=${copy}
if /usr/bin/cmp -s "$program/package.json" "$copy/package.json"; then program=$copy; fi
${SHELL_COMMAND}`,
      'README.txt': readme(
        'double-click "Open Heliotrope".',
        'macOS says "Not Opened", because Apple could not verify it.\nChoose "Done", then "Open Anyway" in System Settings > Privacy & Security.',
        'after the first start, ./heliotrope',
      ),
    },
  };
}

/** @type {(system: string, version: string) => Launchers} */
export const launchersFor = (system, version) =>
  system === 'windows' ? windows() : system === 'macos' ? macos(version) : linux();
