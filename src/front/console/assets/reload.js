// Reloads the node's configuration file.

import { afterDryRun } from './actions.js';
import { change } from './api.js';

/** The file may have other edits than the user expects, such as a removed sink. Returns null if the user declines their effects. */
export const reloadConfiguration = () => afterDryRun('Reload', 'Reload the configuration?', (query) => change('POST', 'v1/config/reload', query));
