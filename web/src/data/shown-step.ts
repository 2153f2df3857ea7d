import { createContext } from 'svelte';
import type { StepScale } from '../../../src/api/schemas/progress.ts';

/** The page of a run or job provides the conversion of its JSON fields to the merged steps that every part shows. */
export const [shownStep, setShownStep] = createContext<StepScale>();
