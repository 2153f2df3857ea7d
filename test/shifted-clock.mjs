/** A preload that adds the milliseconds in the file TEST_CLOCK_FILE to `Date.now`, so that a test can skip hours. */
import { readFileSync } from 'node:fs';

const realNow = Date.now;
Date.now = () => realNow() + Number(readFileSync(process.env.TEST_CLOCK_FILE, 'utf8'));
