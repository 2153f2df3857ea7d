import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';

/** Emulates machines on one switch: a network namespace per machine, each behind a symmetric rate-limited link. */
export interface Switched {
  readonly addresses: readonly string[];
  /** Wraps a command so that it runs on the given machine. */
  at(machine: number, command: readonly string[]): readonly string[];
  /** Bytes sent and received on a machine's link so far, including headers. */
  bytes(machine: number): number;
  close(): void;
}

const run = (...args: readonly string[]): boolean =>
  spawnSync(args[0]!, args.slice(1), { stdio: 'ignore' }).status === 0;

/** The kernel removes devices asynchronously, so each network gets fresh names. */
let opened = 0;

/**
 * @param mbitPerS bandwidth per link; unlimited if undefined
 * @returns undefined without root, `ip` or `tc`
 */
export function openSwitched(count: number, mbitPerS: number | undefined): Switched | undefined {
  const own = `hl${process.pid % 100_000}${String.fromCharCode(97 + (opened++ % 26))}`;
  const [hub, near, far, space] = [
    `${own}b`,
    (i: number) => `${own}n${i}`,
    (i: number) => `${own}f${i}`,
    (i: number) => `${own}-${i}`,
  ];
  const machines = Array.from({ length: count }, (_, i) => i);
  const close = (): void => {
    process.off('SIGTERM', stopped).off('SIGINT', stopped);
    // Deleting a namespace removes both ends of its veth pair.
    for (const i of machines) run('ip', 'netns', 'delete', space(i));
    run('ip', 'link', 'delete', hub);
  };
  const stopped = (): void => {
    close();
    process.exit(1);
  };
  process.once('SIGTERM', stopped).once('SIGINT', stopped);
  const rate = ['root', 'tbf', 'rate', `${mbitPerS}mbit`, 'burst', '64kbit', 'latency', '100ms'];
  const isOpen =
    run('ip', 'link', 'add', hub, 'type', 'bridge') &&
    run('ip', 'link', 'set', hub, 'up') &&
    machines.every(
      (i) =>
        run('ip', 'netns', 'add', space(i)) &&
        run('ip', 'link', 'add', near(i), 'type', 'veth', 'peer', 'name', far(i)) &&
        run('ip', 'link', 'set', far(i), 'netns', space(i)) &&
        run('ip', 'link', 'set', near(i), 'master', hub, 'up') &&
        run('ip', '-n', space(i), 'address', 'add', `10.78.0.${i + 1}/24`, 'dev', far(i)) &&
        run('ip', '-n', space(i), 'link', 'set', far(i), 'up') &&
        run('ip', '-n', space(i), 'link', 'set', 'lo', 'up') &&
        (mbitPerS === undefined ||
          (run('tc', 'qdisc', 'add', 'dev', near(i), ...rate) &&
            run('ip', 'netns', 'exec', space(i), 'tc', 'qdisc', 'add', 'dev', far(i), ...rate))),
    );
  if (!isOpen) {
    close();
    return undefined;
  }
  const counter = (i: number, way: string): number =>
    Number(readFileSync(`/sys/class/net/${near(i)}/statistics/${way}_bytes`, 'utf8'));
  return {
    addresses: machines.map((i) => `10.78.0.${i + 1}`),
    at: (machine, command) => ['ip', 'netns', 'exec', space(machine), ...command],
    bytes: (machine) => counter(machine, 'rx') + counter(machine, 'tx'),
    close,
  };
}
