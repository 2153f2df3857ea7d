import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import type { Page } from 'playwright-core';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { findChromium } from '../../scripts/install/chromium.mjs';
import { type OpenDashboard, openDashboard } from '../../scripts/test/open-dashboard.mjs';
import { scratch, start, tinyRun, trainInOneProcess } from '../e2e/command.ts';
import { imageFile, writeImageRun, writeLanguageRuns, writeTableRun } from '../host/inference/models.ts';
import { SLOW_STEPS } from '../slow-steps.ts';
import { expectAccessible } from './page-checks.ts';

/** Trying and downloading a model in Chromium. test/host/inference checks the answers themselves. */

const PHONE = { viewport: { width: 390, height: 844 }, reducedMotion: 'reduce' } as const;

describe.skipIf(findChromium() === undefined)("a run's page", () => {
  let dashboard: OpenDashboard;
  let page: Page;
  const errors: string[] = [];
  const runs = scratch();

  beforeAll(async () => {
    await writeLanguageRuns(runs);
    await writeTableRun(runs);
    await writeImageRun(runs);
    dashboard = await openDashboard(runs);
    page = await dashboard.open(PHONE);
    page.setDefaultTimeout(0);
    page.on('pageerror', (error) => errors.push(String(error)));
  });
  afterAll(() => dashboard?.close());

  it('chats with the base and the trained model, and downloads a GGUF file', async () => {
    await page.goto(`${dashboard.origin}/runs/chat`);
    const sent: { model: string; messages: { role: string; content: string }[] }[] = [];
    page.on('request', (request) => request.url().endsWith('/generate') && sent.push(request.postDataJSON()));
    const box = page.getByRole('region', { name: 'Try it' });
    await box.getByText('Sampling settings').click();
    await box.getByLabel('Temperature').fill('0');
    await box.getByLabel('Max new tokens').fill('8');
    const html = `<img src=x> ${'long'.repeat(30)}`;
    for (const [turn, message] of [html, 'And then?'].entries()) {
      await box.getByRole('textbox', { name: 'Message' }).fill(message);
      await box.getByRole('button', { name: 'Send' }).click();
      await box
        .locator('article[aria-busy=false]')
        .nth(2 * turn + 1)
        .waitFor();
    }
    await box.getByText(html).waitFor();
    expect(await box.locator('img').count()).toBe(0);
    expect(sent.map(({ model }) => model)).toEqual(['trained', 'base', 'trained', 'base']);
    for (const [i, name] of ['Trained model', 'Base model'].entries()) {
      const answer = await box.getByRole('article', { name }).first().locator('.text').textContent();
      expect(sent[2 + i]!.messages.map(({ content }) => content)).toEqual([html, answer, 'And then?']);
    }
    await box.getByRole('textbox', { name: 'Message' }).fill('a '.repeat(8_001));
    await box.getByRole('alert').getByText('16,002 characters').waitFor();
    await expectAccessible(page);

    const links = page.getByRole('group', { name: 'Download the model' }).getByRole('link');
    expect(await links.allTextContents()).toEqual(['Hugging Face', 'GGUF', 'GGUF 8-bit', 'ONNX', 'LoRA adapter']);
    const downloading = page.waitForEvent('download');
    await page.getByRole('link', { name: 'GGUF', exact: true }).click();
    const download = await downloading;
    expect(download.suggestedFilename()).toBe('chat-final-f16.gguf');
    expect(readFileSync(await download.path()).toString('latin1', 0, 4)).toBe('GGUF');
    expect(errors).toEqual([]);
  });

  it('predicts a row, and keeps the values after an error', async () => {
    await page.goto(`${dashboard.origin}/runs/table`);
    const result = page.getByRole('status', { name: 'Prediction' });
    await page.getByLabel('age', { exact: true }).fill('old');
    await page.getByLabel('city').selectOption('Oslo');
    await page.getByRole('button', { name: 'Predict' }).click();
    await result.getByText(/old/).waitFor();
    expect(await page.getByLabel('city').inputValue()).toBe('Oslo');
    await page.getByLabel('age', { exact: true }).fill('41');
    await page.getByRole('button', { name: 'Predict' }).click();
    await result.getByRole('listitem').getByText('<b>ill</b>').waitFor();
    expect(await result.textContent()).toMatch(/By the model of step \d/);
    await expectAccessible(page);
    expect(errors).toEqual([]);
  });

  it('predicts a spreadsheet after an unusable one, shows its cells as text, and downloads the result', async () => {
    await page.goto(`${dashboard.origin}/runs/table`);
    const result = page.getByRole('status', { name: 'Spreadsheet result' });
    const choose = (name: string, text: string) =>
      page.getByLabel('Drop a spreadsheet').setInputFiles({ name, mimeType: 'text/csv', buffer: Buffer.from(text) });
    await choose('towns.csv', 'age,town\n41,Oslo\n');
    await result.getByText('towns.csv has no column city').waitFor();
    await choose('Ärzte & #1.csv', 'note;city;age\n<img src=x>;Oslo;41\n=1+1;Rome;23\n');
    await result.getByText('2 of 2 rows predicted in Ärzte & #1.csv, by the model of step').waitFor();
    await result.getByText('1 row has a warning.').waitFor();
    await page.getByRole('cell', { name: '<img src=x>' }).waitFor();
    await expectAccessible(page);
    const downloading = page.waitForEvent('download');
    await result.getByRole('button', { name: 'Download CSV' }).click();
    const download = await downloading;
    expect(download.suggestedFilename()).toMatch(/rzte & #1-predictions\.csv$/);
    expect(readFileSync(await download.path(), 'utf8')).toMatch(
      /^\ufeffnote,city,age,predicted_outcome,.*\n<img src=x>,Oslo,41,.*\n'=1\+1,Rome,23,.*is unknown.*\n$/,
    );
    expect(errors).toEqual([]);
  });

  it("shows a trained model's metrics and warnings, in the app and in the report", async () => {
    const folder = scratch();
    // The input says nothing about the outcome, and a tenth of the rows are ill.
    const rows = Array.from({ length: 200 }, (_, i) => `${i % 2},${i < 20 ? '<b>ill</b>' : 'well'}\n`);
    writeFileSync(path.join(folder, 'rare.csv'), `ward,outcome\n${rows.join('')}`);
    const job = { data: { table: './rare.csv', target: 'outcome' }, islands: 1, stop: { steps: 40 } };
    writeFileSync(path.join(folder, 'rare.yaml'), JSON.stringify(job));
    const { status, stderr } = await trainInOneProcess('rare.yaml', folder);
    expect(status, stderr).toBe(0);
    cpSync(path.join(folder, 'runs/rare'), path.join(runs, 'rare'), { recursive: true });
    const panel = page.getByRole('region', { name: 'Model quality' });
    for (const url of [`${dashboard.origin}/runs/rare`, pathToFileURL(path.join(runs, 'rare/report.html')).href]) {
      await page.goto(url);
      await panel.waitFor();
      expect(await panel.textContent()).toMatch(
        /no better than the majority baseline.*misses the class “<b>ill<\/b>”/s,
      );
      const cells = await panel.getByRole('table', { name: 'Confusion matrix' }).getByRole('cell').allTextContents();
      const [found, missed, alarms, well] = cells.map(Number);
      expect([found, alarms, missed! > 0, well! > 5 * missed!]).toEqual([0, 0, true, true]);
      await panel.getByText(`Measured on ${missed! + well!} held-out examples.`).waitFor();
      await expectAccessible(page);
    }
    expect(errors).toEqual([]);
  });

  it('classifies an image, also one that is too large for a request', async () => {
    await page.goto(`${dashboard.origin}/runs/images`);
    const result = page.getByRole('status', { name: 'Prediction' });
    const choose = (name: string, buffer: Buffer) =>
      page.getByLabel('Drop an image').setInputFiles({ name, mimeType: 'image/png', buffer });
    const png = Buffer.from(imageFile(3));
    for (const buffer of [png, Buffer.concat([png, Buffer.alloc(500_000)])]) {
      await choose('notes.png', Buffer.from('text'));
      await result.getByText('notes.png is not a readable image').waitFor();
      await choose('pet.png', buffer);
      await result.getByText('Predicted class').waitFor();
      expect(await result.getByRole('listitem').count()).toBe(2);
    }
    await expectAccessible(page);
    expect(errors).toEqual([]);
  });

  it('shows the final state after `train` has exited, and the command that brings the model back', async () => {
    const folder = scratch();
    // The run has no end of its own, so the page is open when it ends, however slow the browser is.
    const file = tinyRun(folder, 'brief', { name: 'brief', islands: 1, stop: { steps: 1_000_000 } });
    const train = start(['train', file], folder, SLOW_STEPS);
    try {
      await train.said('#open=');
      await page.goto(/http\S+#open=\S+/.exec(train.stderr())![0]);
      await page.getByRole('link', { name: 'brief' }).first().click();
      await page.getByText(/The checkpoint of step/).waitFor();
      await page.getByRole('button', { name: 'Stop', exact: true }).click();
      await page.getByRole('dialog').getByRole('button', { name: 'Stop' }).click();
      await train.done;
    } finally {
      train.child.kill('SIGKILL');
    }
    const summary = JSON.parse(readFileSync(path.join(folder, 'runs/brief/summary.json'), 'utf8'));
    expect(await page.getByRole('note', { name: 'The host has exited' }).textContent()).toContain('heliotrope serve');
    const heading = page.getByRole('heading', { level: 1, name: 'The run was stopped at step' });
    const step = summary.checkpointStep ?? summary.steps;
    await expect.poll(() => heading.textContent()).toContain(`at step ${step.toLocaleString('en-US')} of`);
    expect(await page.textContent('[data-figure="Validation loss"]')).toBe(summary.validationLoss.after.toFixed(3));
    expect(await page.locator('main [role=alert], main a[download], main textarea').count()).toBe(0);
    expect(await page.textContent('header .chip')).toBe('host exited');
    await expectAccessible(page);
    expect(errors).toEqual([]);
  });
});
