import { execFileSync } from 'node:child_process';
import { cpSync, mkdtempSync, realpathSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';

/**
 * `heliotrope/sun` as another project would use it: built where npm would put it, without any dependencies installed.
 * test/install/ imports it from the packed package.
 */
describe('heliotrope/sun', () => {
  const root = path.resolve(import.meta.dirname, '../../..');
  const folder = realpathSync(mkdtempSync(path.join(tmpdir(), 'heliotrope-sun-')));
  const consumer = path.join(folder, 'consumer');
  const installed = path.join(consumer, 'node_modules/heliotrope');
  const tsc = path.join(root, 'node_modules/typescript/bin/tsc');

  beforeAll(async () => {
    // The package's own build settings, for this entry point and what it imports.
    const project = path.join(folder, 'build.json');
    const compilerOptions = {
      outDir: path.join(installed, 'dist'),
      typeRoots: [path.join(root, 'node_modules/@types')],
    };
    const include = ['src/energy/sun/index.ts', 'src/package.json'].map((file) => path.join(root, file));
    writeFileSync(
      project,
      JSON.stringify({ extends: path.join(root, 'tsconfig.build.json'), compilerOptions, include }),
    );
    execFileSync(process.execPath, [tsc, '--project', project, '--noCheck']);
    cpSync(path.join(root, 'package.json'), path.join(installed, 'package.json'));
    writeFileSync(path.join(consumer, 'package.json'), '{ "name": "consumer", "type": "module" }');
    writeFileSync(
      path.join(consumer, 'index.ts'),
      `import { clearSkyWeather, pvPower, type Place, type SolarSystem } from 'heliotrope/sun';
const place: Place = { latitudeDeg: 48, longitudeDeg: 7.85, altitudeM: 278 };
const system: SolarSystem = {
  arrays: [{ peakW: 8000, tiltDeg: 35, azimuthDeg: 180, mounting: 'roof' }],
  inverterW: 7000,
};
const atMs = Date.UTC(2026, 5, 21, 11, 30);
const acW: number = pvPower(place, system, atMs, clearSkyWeather(place, atMs, 22, 2, 1)).acW;
console.log(JSON.stringify({ acW }));
`,
    );
  });

  afterAll(() => {
    rmSync(folder, { recursive: true, force: true });
  });

  const check = (): string => {
    const strict = ['--noEmit', '--strict', '--module', 'nodenext', '--target', 'es2022', '--skipLibCheck', 'false'];
    try {
      return execFileSync(process.execPath, [tsc, ...strict, 'index.ts'], { cwd: consumer, encoding: 'utf8' });
    } catch (error) {
      return (error as { stdout: string }).stdout;
    }
  };

  it('has self-contained types', () => {
    expect(check()).toBe('');
    const source = path.join(consumer, 'index.ts');
    cpSync(source, `${source}.whole`);
    writeFileSync(source, "import { pvPower } from 'heliotrope/sun';\nexport const wrong: string = pvPower;\n");
    expect(check()).toContain('TS2322');
    cpSync(`${source}.whole`, source);
  });

  it('runs without loading other modules or dependencies', () => {
    const script = [
      `import { registerHooks } from 'node:module';`,
      'const loaded = [];',
      'registerHooks({ load(url, context, next) { loaded.push(url); return next(url, context); } });',
      `await import(${JSON.stringify(pathToFileURL(path.join(consumer, 'index.ts')).href)});`,
      'console.log(JSON.stringify(loaded));',
    ].join('\n');
    const run = path.join(consumer, 'run.mjs');
    writeFileSync(run, script);
    const [power, loaded] = execFileSync(process.execPath, [run], { cwd: consumer, encoding: 'utf8' })
      .trim()
      .split('\n')
      .map((line) => JSON.parse(line));
    expect(power.acW).toBeGreaterThan(5000);
    const files = (loaded as string[]).map((url) =>
      path.relative(pathToFileURL(installed).pathname, new URL(url).pathname),
    );
    expect(files).toContain('dist/energy/sun/index.js');
    expect(files.filter((file) => !/^dist\/(energy\/sun\/[\w-]+|util\/errors)\.js$/.test(file))).toEqual([
      '../../index.ts',
    ]);
  });
});
