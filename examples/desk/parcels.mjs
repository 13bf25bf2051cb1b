// The third specialist of the help desk.

import {Worker} from 'vectord';

const worker = new Worker('desk');
const purpose = {description: 'Finds parcels', examples: ['where is my order?', 'the delivery is late']};

worker.task('track', purpose, async (job, task) => {
    const place = await task.step('ask the carrier', () => 'Lyon');
    return `Your parcel is in ${place}, and will arrive tomorrow.`;
});

await worker.run();
