/** sudo arguments for one 500 ms sample of Apple's `powermetrics`, which needs root. With `-n`, sudo never prompts. */
export const POWERMETRICS = ['-n', 'powermetrics', '-n', '1', '-i', '500', '--samplers', 'cpu_power'] as const;
/** The sudoers rule allows only these exact arguments; otherwise `powermetrics -o` could overwrite files as root. */
export const POWERMETRICS_REMEDY = `Let it run without a password: echo "$USER ALL=(root) NOPASSWD: /usr/bin/${POWERMETRICS.slice(1).join(' ')}" | sudo tee /etc/sudoers.d/powermetrics.`;

/** The last sample's CPU, GPU and neural engine power (package power on Intel Macs), W; undefined if not found. */
export function parsePowermetrics(output: string): number | undefined {
  const last = (label: string): number | undefined => {
    const [, value, unit] =
      [...output.matchAll(new RegExp(`^${label}: (\\d+(?:\\.\\d+)?) ?(mW|W)$`, 'gm'))].at(-1) ?? [];
    return value === undefined ? undefined : Number(value) / (unit === 'mW' ? 1_000 : 1);
  };
  const combined =
    last(String.raw`Combined Power \(CPU \+ GPU(?: \+ ANE)?\)`) ??
    // Apple silicon before macOS 13 reports "Package Power", which includes the memory.
    last('Package Power') ??
    last(String.raw`Intel energy model derived package power \(CPUs\+GT\+SA\)`);
  if (combined !== undefined) return combined;
  const parts = [last('CPU Power'), last('GPU Power'), last('ANE Power')].filter((part) => part !== undefined);
  return parts.length === 0 ? undefined : parts.reduce((sum, part) => sum + part, 0);
}
