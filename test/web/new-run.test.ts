import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { parse } from 'yaml';
import { buildWeb } from '../../scripts/build/build-web.mjs';
import { findChromium } from '../../scripts/install/chromium.mjs';
import { launchChromium } from '../../scripts/test/launch-chromium.mjs';
import { creditRange, credits } from '../../web/src/pages/market/prices.ts';
import { normalizeRunName, runNameFor, uploadPaths } from '../../web/src/pages/new-run/names.ts';
import { startWarm } from '../e2e/command.ts';
import { CONVERSATIONS, writeTinyBase } from '../host/new-run/fixtures.ts';
import { expectAccessible } from './page-checks.ts';

it('gives uploads and runs free names', () => {
  expect(uploadPaths(['a.jsonl.gz'], ['A.jsonl.gz']).paths).toEqual(['a-2.jsonl.gz']);
  expect(uploadPaths(['a.txt', 'b.txt'], []).paths).toEqual(['a/a.txt', 'a/b.txt']);
  expect(uploadPaths(['pets/cat/1.png'], ['pets']).paths).toEqual(['pets-2/cat/1.png']);
  expect(uploadPaths(['cat/1.png', 'dog/1.png'], []).paths).toEqual(['cat/cat/1.png', 'cat/dog/1.png']);
  expect(runNameFor('Café menü.csv', ['cafe-menu'])).toBe('Cafe-menu-2');
  expect(runNameFor('会話.jsonl', [])).toBe('my-run');
});

it.each([
  ['Bike shop', 'Bike-shop'],
  [' Müller’s Straße - v1.2! ', 'Mullers-Strasse-v1.2'],
  ['../a/b', 'a-b'],
  ['my_run--2', 'my_run--2'],
  ['会話', ''],
  ['a'.repeat(70), 'a'.repeat(64)],
])('turns the typed run name %j into %j', (typed, name) => {
  expect(normalizeRunName(typed)).toBe(name);
});

it('shows prices in readable units', () => {
  expect([886_688, 36_000, 1_234_567_890, 0, 3].map(credits)).toEqual([
    '0.89',
    '0.036',
    '1,234.57',
    '0.00',
    '0.000003',
  ]);
  expect([creditRange(160_000, 160_400), creditRange(50_000, 160_000)]).toEqual([undefined, '0.05 to 0.16']);
});

it.skipIf(findChromium() === undefined)(
  'after `serve` in an empty folder, a tenant uploads conversations, fine-tunes a model, chats and downloads it',
  async () => {
    await buildWeb();
    const [folder, own] = [0, 1].map(() => mkdtempSync(path.join(tmpdir(), 'tenant-'))) as [string, string];
    const host = startWarm(['serve', '--port', '0'], folder, { HF_HUB_OFFLINE: '1', HF_HOME: path.join(own, 'hub') });
    const browser = await launchChromium();
    onTestFinished(async () => {
      await browser.close();
      host.child.kill('SIGINT');
      await host.done;
      for (const each of [folder, own]) rmSync(each, { recursive: true, force: true });
    });
    const page = await browser.newPage({ viewport: { width: 390, height: 800 }, reducedMotion: 'reduce' });
    page.setDefaultTimeout(0);
    const errors: string[] = [];
    page.on('pageerror', (error) => errors.push(error.message));
    const step = (name: string) => page.getByRole('region', { name, exact: true });
    const upload = (name: string, text: string) =>
      page.getByLabel('Upload files').setInputFiles({ name, mimeType: 'text/plain', buffer: Buffer.from(text) });
    const download = async (click: Promise<void>) =>
      readFileSync(await (await Promise.all([page.waitForEvent('download'), click]))[0].path());

    await expect.poll(() => host.stdout()).toContain('\n');
    await page.goto(host.stdout().trim());
    await page.getByRole('link', { name: 'Start your first run' }).click();
    await page.getByLabel('Upload a folder').setInputFiles(writeTinyBase(path.join(own, 'tiny')));
    await page.getByRole('radio', { name: 'tiny On this host', checked: true }).waitFor();
    await page.getByLabel('Steps').fill('3');

    // An upload survives a lost request, and continues where it was after a reload.
    const book = path.join(own, 'book.txt');
    writeFileSync(book, 'It is a truth universally acknowledged.\n'.repeat(60_000));
    const offsets: number[] = [];
    await page.route('**/v1/files/parts*', (route) => {
      offsets.push(Number(new URL(route.request().url()).searchParams.get('offset')));
      return offsets.length === 1 || offsets.at(-1)! >= 1e6 ? route.abort() : route.continue();
    });
    await page.getByLabel('Upload files').setInputFiles(book);
    await expect.poll(() => offsets.at(-1)).toBeGreaterThanOrEqual(1e6);
    await page.getByText('The connection was lost.').waitFor();
    await page.reload();
    await page.getByText('The upload of book.txt is incomplete.').waitFor();
    const receivedBytes = offsets.at(-1);
    await page.unrouteAll();
    const second = page.waitForRequest(/files\/parts.*offset=[1-9]/);
    await page.getByLabel('Upload files').setInputFiles(book);
    expect((await second).url()).toMatch(new RegExp(`offset=${receivedBytes}$`));
    await page.getByRole('radio', { name: 'book.txt', checked: true }).waitFor();
    expect(readFileSync(path.join(folder, 'runs/.data/book.txt')).equals(readFileSync(book))).toBe(true);

    // A bad upload gets the reader's message beside the field, and the other entries survive it and a reload.
    await upload('chats.jsonl', `${CONVERSATIONS}\n{"messages": [{"role": "user", "content": 7}]}`);
    await step('Data').getByRole('alert').getByText('chats.jsonl:21').waitFor();
    expect(await page.getByRole('button', { name: 'Start run' }).isDisabled()).toBe(true);
    await expectAccessible(page);
    await page.reload();
    await upload('chats.jsonl', CONVERSATIONS);
    const tokens = step('Tokens');
    await tokens.getByText('☀').waitFor();
    expect(await page.getByLabel('Steps').inputValue()).toBe('3');
    const asked = Number(/Is <b>(\d+)<\/b> even\?/.exec((await tokens.textContent())!)![1]);
    const answer = asked % 2 === 0 ? 'Yes' : 'No';
    expect((await tokens.locator('mark').allTextContents()).join('')).toBe(`${answer} ☀<|im_end|>`);

    await page.getByRole('button', { name: 'Estimate time and energy' }).click();
    await step('Summary').getByText('Memory per island').waitFor();
    await expectAccessible(page);
    expect(parse(String(await download(page.getByRole('link', { name: 'Download' }).click())))).toMatchObject({
      data: { paths: ['./chats-2.jsonl'] },
      model: { base: './tiny', lora: { rank: 8 } },
      stop: { steps: 3 },
    });

    await page.getByRole('button', { name: 'Start run' }).click();
    await page.waitForURL('**/runs/chats-2');
    await host.said(/chats-2: .*finished/);
    const tryIt = step('Try it');
    await page.getByRole('group', { name: 'Download the model' }).waitFor();
    await tryIt.getByRole('textbox', { name: 'Message' }).fill('Is 4 even?');
    // The page draws its sampling seed at random, and with some seeds this tiny model ends its answer at once.
    await page.evaluate('void (Math.random = () => 0.25)');
    await tryIt.getByRole('button', { name: 'Send' }).click();
    const answerOf = (name: string) => tryIt.getByRole('article', { name }).and(page.locator('[aria-busy="false"]'));
    // The base model has random weights, so its answer may be blank.
    for (const name of ['Trained model', 'Base model']) await answerOf(name).waitFor();
    expect(await tryIt.locator('.failed').allTextContents()).toEqual([]);
    expect(await answerOf('Trained model').textContent()).toContain('step 3');
    expect(await answerOf('Trained model').locator('.text').textContent()).toMatch(/\S/);
    await page.getByRole('link', { name: 'Energy' }).click();
    await tryIt.waitFor({ state: 'detached' });
    await page.goBack();
    await tryIt.getByText('Is 4 even?').waitFor();
    await page.getByText('Run the GGUF file').click();
    await page.getByText('llama-cli -m chats-2-final-f16.gguf').waitFor();
    await expectAccessible(page);
    const gguf = await download(page.getByRole('link', { name: 'GGUF', exact: true }).click());
    expect(gguf.subarray(0, 4).toString()).toBe('GGUF');

    await page.getByRole('button', { name: 'Train longer' }).click();
    await page.getByLabel('More steps').fill('2');
    await page.getByRole('dialog').getByRole('button', { name: 'Train longer' }).click();
    await tryIt.getByText('The model of step 5').waitFor();

    // A run that waits for invited islands shows its link, not a terminal command.
    await page.goto(new URL('/new', page.url()).href);
    expect(await page.getByLabel('Steps').inputValue()).toBe('');
    await page.getByRole('radio', { name: 'chats-2.jsonl' }).check();
    await step('Summary').getByText('chats-2.jsonl').waitFor();
    await page.getByLabel('Run name').fill('Bike shop');
    await page.getByRole('radio', { name: 'tiny On this host' }).check();
    await page.getByRole('radio', { name: 'Invited islands' }).check();
    await page.getByRole('button', { name: 'Start run' }).click();
    await page.getByText(/\/join\/.*invitation=/).waitFor();
    expect(page.url()).toMatch(/\/runs\/Bike-shop$/);
    expect(await page.getByText(/ invite Bike/).count()).toBe(0);
    await page.getByRole('button', { name: 'Stop', exact: true }).click();
    await page.getByRole('dialog').getByRole('button', { name: 'Stop' }).click();
    await page.getByRole('button', { name: 'Delete' }).waitFor();
    expect(errors).toEqual([]);
  },
  600_000,
);
