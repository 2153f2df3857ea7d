/**
 * Builds OpenLEADR's OpenADR 3.1 server (the crate `openleadr-vtn`) into `.heliotrope/openadr-vtn`, for
 * test/real/openadr.test.ts. Needs Rust 1.91, a C compiler, CMake and the OpenSSL headers. The build is not optimized.
 * The server's migrations need PostgreSQL 16 or later; where there is none, micromamba installs conda-forge's.
 *
 * Usage: node scripts/install/openadr-vtn.mjs     exit status 0 when the server is installed
 */
import { spawnSync } from 'node:child_process';
import { cpSync, existsSync, mkdirSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { findPostgres } from './postgres.mjs';

const [CRATE, VERSION] = ['openleadr-vtn', '0.2.8'];
const folder = path.resolve(import.meta.dirname, '../../.heliotrope/openadr-vtn');
const program = path.join(folder, 'bin', process.platform === 'win32' ? 'openleadr-vtn.exe' : 'openleadr-vtn');

/** The server's executable; undefined when it is not installed. */
export const findVtn = () => (existsSync(program) ? program : undefined);

/** The folder of a PostgreSQL that is new enough for the server; undefined when there is none. */
export const findVtnPostgres = () =>
  [findPostgres(), path.join(folder, 'postgres/bin')].find((programs) => {
    if (programs === undefined) return false;
    const { stdout } = spawnSync(path.join(programs, 'postgres'), ['--version'], { encoding: 'utf8' });
    return Number(/\d+/.exec(stdout ?? '')?.[0]) >= 16;
  });

/** As a dependency, because `cargo install` uses the crate's lock file, whose versions a registry mirror may lack. */
function build() {
  const project = path.join(folder, 'build');
  const manifest = [
    'package = { name = "build", edition = "2024" }',
    'lib = { path = "lib.rs" }',
    `dependencies.${CRATE} = { version = "=${VERSION}", default-features = false, features = ["postgres", "internal-oauth"] }`,
  ];
  mkdirSync(project, { recursive: true });
  writeFileSync(path.join(project, 'Cargo.toml'), manifest.join('\n'));
  writeFileSync(path.join(project, 'lib.rs'), '');
  const { status } = spawnSync('cargo', ['build', '--package', CRATE, '--target-dir', 'target'], {
    cwd: project,
    stdio: 'inherit',
    // SQLX_OFFLINE checks the SQL against the schema that the crate ships, instead of a running database.
    env: { ...process.env, SQLX_OFFLINE: 'true', CARGO_PROFILE_DEV_DEBUG: 'false', CARGO_INCREMENTAL: '0' },
  });
  if (status !== 0) return;
  cpSync(path.join(project, 'target/debug', path.basename(program)), program);
  rmSync(project, { recursive: true });
}

if (import.meta.main ?? process.argv[1] === import.meta.filename) {
  if (findVtn() === undefined) build();
  if (findVtnPostgres() === undefined) {
    const where = ['--prefix', path.join(folder, 'postgres'), '--override-channels', '--channel', 'conda-forge'];
    spawnSync('micromamba', ['create', '--yes', '--quiet', ...where, 'postgresql=17'], { stdio: 'inherit' });
  }
  if (findVtnPostgres() === undefined) {
    process.stderr.write('error: no PostgreSQL 16 or later. Install it or micromamba, or set HELIOTROPE_POSTGRES.\n');
    process.exitCode = 1;
  } else if (findVtn() === undefined) {
    process.stderr.write(`error: cargo could not build ${CRATE}. It needs Rust 1.91, CMake and the OpenSSL headers.\n`);
    process.exitCode = 1;
  } else process.stdout.write(`OpenADR server: ${program}\n`);
}
