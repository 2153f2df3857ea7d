/**
 * A small internet of Linux network namespaces: one bridge, a server with a public address, and homes behind NAT
 * routers. Nothing connects it to the machine's own network.
 */
import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import path from 'node:path';
import type { Link } from '../common/throttle.ts';

/** TEST-NET-3 of RFC 5737. */
const PUBLIC_PREFIX = '203.0.113';
export const SERVER_ADDRESS: string = `${PUBLIC_PREFIX}.10`;
const HTTPS_PORT = 443;

const ip = (command: string): string => execFileSync('ip', command.split(' '), { encoding: 'utf8' });

export const processesIn = (namespace: string): string[] => ip(`netns pids ${namespace}`).split('\n').filter(Boolean);

/** Sends a signal to every process in a namespace. @returns the number of processes */
export function signalAll(namespace: string, signal: NodeJS.Signals): number {
  const ids = processesIn(namespace);
  // A process may have exited since it was listed, so failures are expected.
  if (ids.length > 0) spawnSync('kill', ['-s', signal, ...ids], { stdio: 'ignore' });
  return ids.length;
}

export interface HomeNetwork {
  readonly namespace: string;
  /** Gives the router another public address. Open connections go silent, without a reset. */
  changeAddress(): void;
}

export class Network implements Disposable {
  readonly #namespaces: string[] = [];
  readonly #internet = this.#addNamespace('internet');
  #nextHost = 20;

  constructor() {
    ip(`-n ${this.#internet} link add br0 up type bridge`);
  }

  /** @returns the namespace of the machine at {@link SERVER_ADDRESS} */
  addServer(): string {
    return this.#addPublic('server', SERVER_ADDRESS);
  }

  /** Adds a machine with a public address, whose upload the kernel limits if `upBitsPerS` is given. */
  addMachine(name: string, upBitsPerS?: number): { readonly namespace: string; readonly address: string } {
    const address = this.#newAddress();
    const namespace = this.#addPublic(name, address);
    if (upBitsPerS !== undefined)
      ip(`netns exec ${namespace} tc qdisc add dev eth0 root tbf rate ${upBitsPerS}bit burst 32kb latency 200ms`);
    return { namespace, address };
  }

  /** Adds a machine behind a router that accepts no incoming connection. HTTPS to the server passes `link`. */
  async addHome(name: string, link: Link): Promise<HomeNetwork> {
    const router = this.#addPublic(`${name}-router`, this.#newAddress());
    const namespace = this.#addNamespace(name);
    const gateway = '192.168.1.1';
    ip(`-n ${router} link add lan up type veth peer name eth0 netns ${namespace}`);
    ip(`-n ${router} addr add ${gateway}/24 dev lan`);
    ip(`-n ${namespace} addr add 192.168.1.2/24 dev eth0`);
    ip(`-n ${namespace} link set eth0 up`);
    ip(`-n ${namespace} route add default via ${gateway}`);
    ip(`netns exec ${router} sysctl -qw net.ipv4.ip_forward=1`);
    const rules = `table ip router {
      chain shape { type nat hook prerouting priority -100;
        iifname lan ip daddr ${SERVER_ADDRESS} tcp dport ${HTTPS_PORT} dnat to ${gateway}; }
      chain translate { type nat hook postrouting priority 100; oifname eth0 masquerade; }
      chain incoming { type filter hook input priority 0; iifname eth0 ct state new drop; }
    }`;
    execFileSync('ip', ['netns', 'exec', router, 'nft', rules.replaceAll('}', '};')]);
    const relay = [path.join(import.meta.dirname, 'relay.ts'), gateway, SERVER_ADDRESS, `${HTTPS_PORT}`];
    const child = spawn('ip', ['netns', 'exec', router, process.execPath, ...relay, JSON.stringify(link)], {
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    await once(child.stdout, 'data', { signal: AbortSignal.timeout(120_000) });
    return {
      namespace,
      changeAddress: () => {
        ip(`-n ${router} addr flush dev eth0`);
        ip(`-n ${router} addr add ${this.#newAddress()}/24 dev eth0`);
      },
    };
  }

  /** Kills every process on the network, and deletes the namespaces. */
  [Symbol.dispose](): void {
    for (const namespace of this.#namespaces.splice(0)) {
      signalAll(namespace, 'SIGKILL');
      ip(`netns del ${namespace}`);
    }
  }

  #newAddress(): string {
    return `${PUBLIC_PREFIX}.${this.#nextHost++}`;
  }

  #addNamespace(name: string): string {
    const namespace = `heliotrope-${process.pid}-${name}`;
    ip(`netns add ${namespace}`);
    this.#namespaces.push(namespace);
    ip(`-n ${namespace} link set lo up`);
    return namespace;
  }

  #addPublic(name: string, address: string): string {
    const namespace = this.#addNamespace(name);
    const port = `port${this.#namespaces.length}`;
    ip(`-n ${this.#internet} link add ${port} up master br0 type veth peer name eth0 netns ${namespace}`);
    ip(`-n ${namespace} addr add ${address}/24 dev eth0`);
    ip(`-n ${namespace} link set eth0 up`);
    return namespace;
  }
}
