/**
 * Hosting through an SSH reverse tunnel, as in docs/guides/operations.md. The host and the islands are each behind a NAT
 * router that accepts no incoming connection.
 */
import { execFileSync } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import { Network, SERVER_ADDRESS } from '../../bench/community/network.ts';
import { MAIN, scratch, tinyRun } from '../e2e/command.ts';
import { canIsolate, startIn } from './namespaces.ts';

const SERVER_SETTINGS = 'GatewayPorts clientspecified\nClientAliveInterval 10';
const TUNNEL =
  'while :; do ssh -N -o ExitOnForwardFailure=yes -o ServerAliveInterval=10 -R 0.0.0.0:7420:127.0.0.1:7420 SERVER; sleep 5; done';
const LINK = { bitsPerS: 1e9, roundTripMs: 0, loss: 0 };

it.runIf(canIsolate('/usr/sbin/sshd'))(
  'a home behind NAT hosts a run through a public server, also after its address changes',
  async () => {
    using network = new Network();
    const [folder, server] = [scratch(), network.addServer()];
    const [home, other] = [await network.addHome('host', LINK), await network.addHome('islands', LINK)];
    const at = (name: string): string => path.join(folder, name);

    for (const key of ['server', 'client']) execFileSync('ssh-keygen', ['-qt', 'ed25519', '-N', '', '-f', at(key)]);
    const access = `HostKey ${at('server')}\nAuthorizedKeysFile ${at('client.pub')}\nStrictModes no\nPidFile none`;
    writeFileSync(at('sshd_config'), `${SERVER_SETTINGS}\n${access}\n`);
    writeFileSync(at('known_hosts'), `${SERVER_ADDRESS} ${readFileSync(at('server.pub'), 'utf8')}`);
    // The empty folder of sshd's unprivileged process, which its service would create.
    mkdirSync('/run/sshd', { recursive: true });
    startIn(server, ['/usr/sbin/sshd', '-D', '-e', '-f', at('sshd_config')], folder);
    const login = `-F none -i client -o UserKnownHostsFile=known_hosts ${SERVER_ADDRESS}`;
    startIn(home.namespace, ['sh', '-c', TUNNEL.replace('SERVER', login)], folder);

    const heliotrope = (namespace: string, name: string, ...args: string[]) =>
      startIn(namespace, [process.execPath, MAIN, ...args], folder, { HELIOTROPE_HOME: at(name) });
    const file = tinyRun(folder, 'tunnel', { islands: 2, stop: { steps: 20 } });
    const announce = ['--tls', 'self-signed', '--announce', `${SERVER_ADDRESS}:7420`];
    const host = heliotrope(home.namespace, 'host', 'serve', file, ...announce);
    const invitation = /heliotrope join '(https:[^']+)'/;
    await expect.poll(host.output).toMatch(invitation);
    const join = (name: string) =>
      heliotrope(other.namespace, name, 'join', invitation.exec(host.output())![1]!, '--name', name, '--threads', '1');

    const first = join('attic');
    await expect.poll(host.output).toContain('attic');
    // Clients of the tunnel have a loopback address, which must grant nothing.
    const get = `fetch('https://${SERVER_ADDRESS}:7420/v1/runs').then(({ status }) => console.log('status', status))`;
    const asked = startIn(other.namespace, [process.execPath, '-e', get], folder, {
      NODE_TLS_REJECT_UNAUTHORIZED: '0',
    });
    expect((await asked.done).output).toContain('status 401');

    home.changeAddress();
    for (const { done } of [join('cellar'), first, host]) expect(await done).toMatchObject({ status: 0 });
    expect(host.output()).toContain('cellar');
  },
);
