//! The files of a simulated disk, as the store sees them.

use futures::future::BoxFuture;
use parking_lot::MutexGuard;
use std::{io, sync::Arc, time::Duration};

use super::{CAPACITY, Content, Disk, DiskState, Naming};
use crate::{
    files::{Failure, File, Files, Job, Space},
    rt,
};

#[derive(Debug)]
struct Model {
    disk: Disk,
    life: u64,
}

impl Model {
    fn host(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        let mut host = self.disk.host();
        host.operate(self.life)?;
        Ok(host)
    }

    fn file(&self, inode: u64) -> Arc<dyn File> {
        Arc::new(ModelFile { disk: self.disk.clone(), life: self.life, inode })
    }
}

impl Disk {
    /// The files, as the host sees them until its next restart.
    pub(crate) fn files(&self) -> Arc<dyn Files> {
        let life = self.host().life;
        Arc::new(Model { disk: self.clone(), life })
    }
}

impl Files for Model {
    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.host()?.names.keys().cloned().collect())
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let inode = self.host()?.inode(name)?;
        Ok(self.file(inode))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let mut host = self.host()?;
        let inode = host.next_inode;
        host.next_inode += 1;
        host.files.insert(inode, Content::default());
        host.names.insert(name.to_owned(), inode);
        host.renamed.push(Naming::Create(name.to_owned(), inode));
        drop(host);
        Ok(self.file(inode))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut host = self.host()?;
        let inode = host.inode(from)?;
        host.names.remove(from);
        host.names.insert(to.to_owned(), inode);
        host.renamed.push(Naming::Rename(from.to_owned(), to.to_owned()));
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut host = self.host()?;
        host.inode(name)?;
        host.names.remove(name);
        host.renamed.push(Naming::Remove(name.to_owned()));
        Ok(())
    }

    fn sync_names(&self) -> io::Result<()> {
        let mut host = self.host()?;
        host.may_sync()?;
        host.durable_names = host.names.clone();
        host.renamed.clear();
        Ok(())
    }

    fn space(&self) -> io::Result<Space> {
        let used = self.host()?.used();
        Ok(Space { total_bytes: CAPACITY, free_bytes: CAPACITY.saturating_sub(used) })
    }

    fn failure(&self) -> Failure {
        self.disk.host().failure.clone()
    }

    /// Runs the job in place, after a pause. If the host loses power meanwhile, the job never runs.
    fn work(&self, job: Job) -> BoxFuture<'static, ()> {
        let (disk, life) = (self.disk.clone(), self.life);
        Box::pin(async move {
            let takes = disk.host().takes();
            if takes > Duration::ZERO {
                rt::sleep(takes).await;
            }
            let gone = {
                let host = disk.host();
                host.life != life || host.off
            };
            if gone {
                drop(job);
                std::future::pending::<()>().await;
            } else {
                job();
            }
        })
    }
}

#[derive(Debug)]
struct ModelFile {
    disk: Disk,
    life: u64,
    inode: u64,
}

impl ModelFile {
    fn host(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        let mut host = self.disk.host();
        host.operate(self.life)?;
        Ok(host)
    }
}

fn place(offset: u64) -> io::Result<usize> {
    usize::try_from(offset).map_err(io::Error::other)
}

impl File for ModelFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut host = self.host()?;
        let seen = &host.content(self.inode)?.seen;
        let begin = place(offset)?.min(seen.len());
        let end = (begin + buffer.len()).min(seen.len());
        buffer[..end - begin].copy_from_slice(&seen[begin..end]);
        Ok(end - begin)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.host()?.content(self.inode)?.write(bytes, place(offset)?);
        Ok(())
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.host()?.content(self.inode)?.seen.len() as u64)
    }

    fn allocate(&self, size: u64) -> io::Result<()> {
        let mut host = self.host()?;
        let content = host.content(self.inode)?;
        let size = place(size)?.max(content.seen.len());
        Arc::make_mut(&mut content.seen).resize(size, 0);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let mut host = self.host()?;
        match host.may_sync() {
            Ok(()) => {
                host.content(self.inode)?.sync();
                Ok(())
            }
            Err(error) => {
                // Like the kernel, mark the pages as clean: a later sync succeeds.
                host.content(self.inode)?.dirty.clear();
                Err(error)
            }
        }
    }
}
