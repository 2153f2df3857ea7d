import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { PRINTED } from '../common/printed-phrases.ts';
import { Machine, type World, waitFor } from './machine.ts';
import { type Network, SERVER_ADDRESS } from './network.ts';

export const SERVER_URL: string = `https://${SERVER_ADDRESS}`;
const RECIPE = path.resolve(import.meta.dirname, '../../deploy/nginx.conf');
const START_TIMEOUT_MS = 300_000;

/** Creates the server's certificate. @returns the variable that makes Node trust it */
export function createCertificate(folder: string): NodeJS.ProcessEnv {
  const request = 'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1000 -subj /CN=community';
  const files = ['-keyout', 'privkey.pem', '-out', 'fullchain.pem'];
  execFileSync('openssl', [...request.split(' '), '-addext', `subjectAltName=IP:${SERVER_ADDRESS}`, ...files], {
    cwd: folder,
    stdio: 'ignore',
  });
  return { NODE_EXTRA_CA_CERTS: path.join(folder, 'fullchain.pem') };
}

/** `heliotrope community serve` behind nginx, which is configured with the documented recipe. */
export class Server {
  readonly machine: Machine;
  #isStarting = false;

  private constructor(machine: Machine) {
    this.machine = machine;
  }

  static async start(network: Network, world: World): Promise<Server> {
    const server = new Server(new Machine('server', network.addServer(), world));
    const { folder } = server.machine;
    const site = readFileSync(RECIPE, 'utf8')
      .replaceAll('train.example.org', SERVER_ADDRESS)
      .replaceAll('/etc/ssl/heliotrope', world.folder);
    const temporary = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((use) => `${use}_temp_path ${use};`);
    const configuration = `user root; pid nginx.pid; events {} http { access_log off; ${temporary.join(' ')}\n${site}}`;
    writeFileSync(path.join(folder, 'nginx.conf'), configuration);
    await server.machine.execute(['nginx', '-p', `${folder}/`, '-e', 'nginx.log', '-c', 'nginx.conf']);
    await server.serve();
    return server;
  }

  get isServing(): boolean {
    return this.machine.servicePid !== undefined && !this.#isStarting;
  }

  get runsFolder(): string {
    return path.join(this.machine.folder, 'runs');
  }

  /** Starts the service unless it is running, and waits until it has printed its address. */
  async serve(): Promise<void> {
    if (this.machine.servicePid !== undefined) return;
    const logged = this.machine.log.length;
    this.#isStarting = true;
    this.machine.start(['community', 'serve', '--providers', 'open', '--announce', SERVER_URL]);
    if (!(await waitFor(() => this.machine.log.includes(PRINTED.communityServes.phrase, logged), START_TIMEOUT_MS)))
      throw new Error(`The server did not start:\n${this.machine.log.slice(logged)}`);
    this.#isStarting = false;
  }

  /** @returns the link that approves a machine */
  async inviteMachine(name: string): Promise<string> {
    const invited = await this.machine.heliotrope('community', 'machines', 'invite', name, '--json');
    return (JSON.parse(invited) as { readonly link: string }).link;
  }

  /** @returns the tenant's invitation link */
  async invite(name: string, credits: number, ...options: readonly string[]): Promise<string> {
    const invite = ['community', 'invite', name, '--credits', `${credits}`, ...options, '--json'];
    return (JSON.parse(await this.machine.heliotrope(...invite)) as { readonly link: string }).link;
  }
}
