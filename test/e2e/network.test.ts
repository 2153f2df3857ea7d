import { cpSync } from 'node:fs';
import { createServer, type Server } from 'node:http';
import { type AddressInfo, connect } from 'node:net';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, describe, expect, it } from 'vitest';
import { run, runWarm, scratch, startWarm, tinyRun, type WarmCommand } from './command.ts';

/** Connecting to a coordinator: TLS, IPv6, fallback addresses, proxies, and invitations with limits. */

const tiny = (folder: string, name: string, steps = 20): string =>
  tinyRun(folder, name, { islands: 1, stop: { steps } });
async function invited(serving: WarmCommand): Promise<string> {
  const link = /heliotrope join '(https?:[^']+)'/;
  await serving.said(link);
  return link.exec(serving.stderr())![1]!;
}
const join = (link: string, folder: string, env: NodeJS.ProcessEnv = {}, ...more: readonly string[]) =>
  startWarm(['join', link, '--name', 'attic', '--threads', '1', '--reconnect-timeout', '300', ...more], folder, env);

interface Listed {
  readonly invitation: string;
  readonly islands: number;
  readonly uses: number;
  readonly expiresAt: string;
}

describe('over the network', () => {
  it('an island connects with TLS over IPv6, using the second address when the first is unreachable', async () => {
    const folder = scratch();
    // Nothing listens on port 9 (discard).
    const args = ['--host', '::1', '--port', '0', '--tls', 'self-signed', '--announce', '[::1]:9', '--json'];
    const serving = startWarm(['serve', tiny(folder, 'six'), ...args], folder);
    const link = await invited(serving);
    expect(link).toMatch(/^https:\/\/\[::1\]:9\/join\/[a-z0-9-]+#.*fingerprint=[0-9a-f]{64}/);
    const port = /listening on \S*:(\d+)/.exec(serving.stderr())![1]!;
    const both = `${link}&at=${encodeURIComponent(`[::1]:${port}`)}`;
    const foreign = both.replace(/(?<=fingerprint=)./, (digit) => (digit === '0' ? '1' : '0'));
    const outcome = await join(foreign, folder, {}, '--reconnect-timeout', '3').done;
    expect([outcome.status, outcome.stderr]).toEqual([
      3,
      expect.stringContaining('does not match the fingerprint in the invitation'),
    ]);
    const attic = await join(both, folder, {}, '--bind-address', '::1').done;
    expect([attic.status, attic.stderr]).toEqual([0, expect.stringContaining(`connected via [::1]:${port} from ::1`)]);
    expect((await serving.done).status).toBe(0);
  });

  it('resuming a plaintext run with TLS warns that earlier links no longer work', async () => {
    const folder = scratch();
    const first = startWarm(['serve', tiny(folder, 'plain'), '--port', '0'], folder);
    await invited(first);
    first.child.kill('SIGTERM');
    expect((await first.done).stderr).not.toContain('no longer work');
    const second = startWarm(['serve', '--resume', 'plain', '--tls', 'self-signed'], folder);
    await second.said(/now uses TLS: existing invitations no longer work.*invite plain/);
    second.child.kill('SIGTERM');
    expect((await second.done).status).toBe(0);
  });

  let proxy: Server | undefined;
  afterAll(() => proxy?.close());
  it('an island connects through the proxy set in its environment', async () => {
    const folder = scratch();
    const asked: string[] = [];
    proxy = createServer().on('connect', (request, client) => {
      asked.push(request.url!);
      const [host, port] = request.url!.split(':');
      const server = connect(Number(port), host!, () => {
        client.write('HTTP/1.1 200 OK\r\n\r\n');
        client.pipe(server).pipe(client);
      });
      for (const socket of [client, server]) socket.on('error', () => {});
    });
    await new Promise<void>((resolve) => proxy!.listen(0, '127.0.0.1', resolve));
    const serving = startWarm(['serve', tiny(folder, 'proxied'), '--port', '0', '--json'], folder);
    const link = await invited(serving);
    const HTTP_PROXY = `http://127.0.0.1:${(proxy.address() as AddressInfo).port}`;
    const attic = await join(link, folder, { HTTP_PROXY, http_proxy: HTTP_PROXY, NO_PROXY: '', no_proxy: '' }).done;
    // Data downloads use the proxy too.
    expect([attic.status, new Set(asked)]).toEqual([0, new Set([new URL(link).host])]);
    await serving.done;
  });

  it('of two islands with copies of one state folder, one is refused and the other stays', async () => {
    const folder = scratch();
    // The run waits for a second island, so the state folder is at rest.
    const serving = startWarm(['serve', tiny(folder, 'cloned', 100_000), '--port', '0', '--islands', '2'], folder);
    const link = await invited(serving);
    const original = join(link, folder, {}, '--state', 'one');
    await serving.said('attic is ready');
    cpSync(path.join(folder, 'one'), path.join(folder, 'two'), {
      recursive: true,
      filter: (file) => !/lock/.test(path.basename(file)),
    });
    const copy = join(link, folder, {}, '--state', 'two');
    expect((await copy.done).stderr).toMatch(/same key.*state folder was probably copied/s);
    await original.said(/reconnected/);
    for (const each of [original, serving]) {
      each.child.kill('SIGINT');
      await each.done;
    }
  });

  it('an invitation enforces its use limit and expiry', async () => {
    const folder = scratch();
    const serving = startWarm(['serve', tiny(folder, 'asked', 100_000), '--port', '0', '--islands', '2'], folder);
    await invited(serving);
    const make = async (...args: string[]): Promise<string> => {
      const { stdout } = await run(['invite', 'asked', ...args, '--json'], folder);
      return (JSON.parse(stdout) as { link: string }).link;
    };
    const short = await make('--expires', '1s');
    await sleep(1_200);
    const late = await join(short, folder).done;
    expect([late.status, late.stderr]).toEqual([4, expect.stringMatching(/expired at .*heliotrope invite/s)]);
    const once = await make('--uses', '1');
    const attic = join(once, folder);
    await serving.said('attic is ready');
    await attic.said('connected and ready');
    const second = await runWarm(['join', once, '--name', 'lab', '--state', path.join(folder, 'lab')], folder);
    expect([second.status, second.stderr]).toEqual([4, expect.stringContaining('is used up: its limit was 1')]);
    // Unused invitations are listed so that they can be revoked. Expired ones are not listed.
    const listed = JSON.parse((await run(['invite', 'asked', '--list', '--json'], folder)).stdout) as Listed[];
    expect(listed.map(({ uses, islands }) => [uses, islands]).toSorted()).toEqual([
      [1, 1],
      [1_000_000, 0],
    ]);
    const unused = listed.find(({ islands }) => islands === 0)!;
    expect(Date.parse(unused.expiresAt) - Date.now()).toBeGreaterThan(29 * 86_400_000);
    const taken = await run(['invite', 'asked', '--revoke', unused.invitation], folder);
    expect([taken.status, taken.stdout, taken.stderr]).toEqual([0, expect.stringContaining('revoked'), '']);
    const other = await run(['invite', 'nowhere'], folder);
    expect([other.status, other.stderr]).toEqual([2, expect.stringContaining('There is no run nowhere')]);

    // Ctrl-C on the host leaves remote islands running. `runs stop` ends them.
    serving.child.kill('SIGINT');
    const interrupted = await serving.done;
    expect([interrupted.status, interrupted.stderr]).toEqual([130, expect.stringContaining('serve --resume asked')]);
    expect(interrupted.stderr).toContain('the islands wait until it is resumed');
    const resumed = startWarm(['serve', '--resume', 'asked'], folder);
    await attic.said('reconnected');
    await resumed.said('attic is ready');
    expect((await run(['runs', 'stop', 'asked'], folder)).status).toBe(0);
    expect([(await resumed.done).status, (await attic.done).status]).toEqual([130, 0]);
  });
});
